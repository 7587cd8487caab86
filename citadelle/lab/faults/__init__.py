"""Faults provoked on purpose on a cluster under load, and what was seen of them.

``fault`` says what a fault is, ``faults_*`` are the faults by family, ``catalogue`` lists them;
``containers``, ``processes`` and ``cuts`` act on the cluster, ``watch`` and ``judge`` observe it,
``run`` plays one fault after the other, ``mend`` repairs, ``report`` writes what happened.
"""
