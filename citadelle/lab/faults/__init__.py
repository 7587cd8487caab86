"""Inject faults into a cluster under load, and record how it responds.

``fault`` defines a fault and ``catalogue`` lists them all. ``containers``, ``processes`` and
``partitions`` act on the cluster, ``proofs`` reads whether a fault took effect, and ``probes``
detects a split brain. ``run`` plays the faults one after the other, and ``cleanup`` undoes those
that a killed run left.
"""
