"""Work done in short-lived, confined containers: on volumes, disks and network namespaces."""
