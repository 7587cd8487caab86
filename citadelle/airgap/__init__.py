"""Build the signed bundle, RPMs and wheels that install Citadelle on an air-gapped network."""
