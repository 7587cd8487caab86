"""Convert what an earlier release left on the machines. No other code knows those formats.

Only release 1.6.0 is upgraded node by node. `older_images` recognises an older cluster, which `up`
stops once and starts again from its volumes. `records` converts what it stored, and `mislabelled`
removes the containers that it created by mistake.
"""
