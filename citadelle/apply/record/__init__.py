"""Record which inputs were applied to a cluster, in etcd and on each workstation."""
