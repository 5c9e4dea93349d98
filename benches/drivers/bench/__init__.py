"""Modules shared by the benchmark drivers."""
