"""Tests on Debian's Linux 6.1."""
