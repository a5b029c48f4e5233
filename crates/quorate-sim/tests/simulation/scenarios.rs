//! Scripted scenarios, each of which takes a cluster through one situation.

mod auto_bootstrap;
mod bandwidth;
mod catch_up;
mod checkpoints;
mod clients;
mod copied;
mod disaster;
mod disks;
mod divergence;
mod expected_peers;
mod groups;
mod joint_consensus;
mod leases;
mod leaving;
mod limits;
mod machine_failure;
mod membership;
mod operators;
mod permanent_faults;
mod quiescence;
mod replay;
mod slow_links;
mod split_brain;
mod transfer;
mod upgrade;
