"""Build the images, render and deliver the configuration, and run the cluster's containers."""
