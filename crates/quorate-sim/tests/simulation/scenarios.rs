//! Scenarios directed by hand, each after a story that a cluster must get through.

mod bandwidth;
mod catch_up;
mod changes;
mod checkpoints;
mod clients;
mod copied;
mod disaster;
mod disks;
mod divergence;
mod formation;
mod founders;
mod groups;
mod leases;
mod leaving;
mod limits;
mod machine_failure;
mod meeting;
mod membership;
mod operators;
mod quiescence;
mod quorum_alone;
mod replay;
mod slow_ways;
mod transfer;
mod upgrade;
