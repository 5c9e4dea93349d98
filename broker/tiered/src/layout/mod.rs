//! The objects of a segment, in the layout of Aiven's plugin.
