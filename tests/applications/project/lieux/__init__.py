"""A Django application that finds places by vector or by position."""
