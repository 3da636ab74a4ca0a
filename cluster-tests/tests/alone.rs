//! Tests that need much of the machine: they load a cluster and measure how it reacts.

mod chaos;
mod cluster_bars;
mod cluster_scale;
mod console_bars;
mod dashboard;
mod durable;
mod faults;
mod faults_gateways;
mod faults_interest;
mod faults_nodes;
mod faults_resume;
mod faults_voters;
mod faults_zones;
mod mastodon;
mod moves;
mod outages;
mod presence;
mod pusher_bars;
mod quiet;
mod restarts;
mod slow_clients;
mod slow_disks;
mod slow_nodes;
mod storm;
mod webhook_bars;
mod work_counts;
