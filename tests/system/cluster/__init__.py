"""Tests of a ZooKeeper cluster."""
