//! The catalog of peers, streams and functions: communication between peers outside any group.
