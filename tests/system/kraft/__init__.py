"""Tests under real KRaft controllers."""
