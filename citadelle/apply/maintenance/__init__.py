"""Take a machine out of service for maintenance or a reboot, and bring it back."""
