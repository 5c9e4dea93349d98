"""The Helm chart and the sample that is rendered from it, on a real control plane with pods as processes."""
