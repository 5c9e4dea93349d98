"""Tests of TLS and SASL."""
