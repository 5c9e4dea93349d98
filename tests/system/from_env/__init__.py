"""Tests of starts from environment variables."""
