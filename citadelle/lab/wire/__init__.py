"""`invoke prove.wire`: capture a cluster's network traffic and check that it is all encrypted.

The pipeline is capture -> packets -> streams -> (tls | canaries) -> stream_checks -> analysis ->
report. From ``packets`` on, it only reads the capture files, with the standard library.
"""
