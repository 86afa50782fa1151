"""The extended check `size`."""
