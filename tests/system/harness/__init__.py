"""What the system tests and the benchmark drivers share: broker processes, the wire protocol, certificates and networks."""
