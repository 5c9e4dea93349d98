"""Random operator actions on a broker's files."""
