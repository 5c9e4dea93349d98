"""Tests of kernel TLS."""
