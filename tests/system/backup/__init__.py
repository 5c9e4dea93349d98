"""Tests of `thalweg backup` and `thalweg restore`."""
