//! A client's mirrors and views, one case at a time, against one peer.

mod deployment;
mod file;
mod follow;
mod rig;
mod view;
