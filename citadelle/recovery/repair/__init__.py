"""Manual repairs: force a failover, rebuild a node, free or reset etcd."""
