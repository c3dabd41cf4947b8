"""The modules of links.py."""
