"""`invoke bench`: the throughput, latency and CPU time of each path, relative to direct TLS.

Absolute figures depend on the machine; the ratios within one run are what can be compared.
"""
