//! The list of remote segments, which is stored in `__remote_log_metadata`.
