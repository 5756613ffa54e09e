//! The three ways to store the state of a fleet, as running servers.

use std::ops::Range;
use std::path::PathBuf;

use crate::compare::plan::Plan;
use crate::fleet::Placement;
use crate::servers::server::{Kind, Server, Setup};
use crate::servers::{disk, metrics, process};

/// etcds that start at the same time.
const STARTING_MAX: usize = 16;

/// Memory and disk space that the machine keeps. No further etcd starts with less.
const LEFT_MEMORY_BYTES: u64 = 3 << 30;
const LEFT_DISK_BYTES: u64 = 10 << 30;

/// Clusters whose metrics stand for those of all.
const SAMPLED_CLUSTERS: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Hosting {
    Tenants,
    OwnEtcds,
    SharedEtcd,
}

impl Hosting {
    pub(super) const ALL: [Hosting; 3] = [Hosting::Tenants, Hosting::OwnEtcds, Hosting::SharedEtcd];

    pub(super) fn name(self) -> &'static str {
        match self {
            Hosting::Tenants => "tenured",
            Hosting::OwnEtcds => "an etcd each",
            Hosting::SharedEtcd => "shared etcd",
        }
    }
}

/// The servers of one fleet.
pub(super) struct Hosts {
    hosting: Hosting,
    setup: Setup,
    members: usize,
    /// One cluster, or one for each control plane.
    clusters: Vec<Vec<Server>>,
}

impl Hosts {
    pub(super) fn new(plan: &Plan, hosting: Hosting, members: usize, size_max: usize) -> Self {
        let kind = if hosting == Hosting::Tenants { Kind::Tenured } else { Kind::Etcd };
        Hosts {
            hosting,
            setup: Setup { tenants: size_max.max(2), ..plan.setup(kind, "fleet") },
            members,
            clusters: Vec::new(),
        }
    }

    /// Starts and ends servers for a fleet of this size. Returns the size that fits the machine.
    pub(super) fn resize(&mut self, size: usize) -> anyhow::Result<usize> {
        let wanted = if self.hosting == Hosting::OwnEtcds { size } else { 1 };
        self.clusters.truncate(wanted);
        while self.clusters.len() < wanted {
            let first = self.clusters.len();
            if first > 0
                && (process::available_memory_bytes() < LEFT_MEMORY_BYTES
                    || disk::free_bytes(&self.setup.data_dir)? < LEFT_DISK_BYTES)
            {
                return Ok(first);
            }
            let start = |number: usize| {
                let setup = Setup { data_dir: self.setup.data_dir.join(number.to_string()), ..self.setup.clone() };
                let members = self.members;
                std::thread::spawn(move || Server::start_cell(&setup, members))
            };
            let starting: Vec<_> = (first..wanted).take(STARTING_MAX).map(start).collect();
            let started: Vec<_> =
                starting.into_iter().map(|thread| thread.join().expect("it does not panic")).collect();
            for cluster in started {
                self.clusters.push(cluster?);
            }
        }
        Ok(size)
    }

    /// Returns where these control planes connect, each with this many connections.
    pub(super) fn placements(&self, planes: Range<usize>, connections: usize) -> Vec<Placement> {
        let is_shared = self.hosting == Hosting::SharedEtcd;
        let placement = |plane: usize| {
            let members = self.clusters[plane % self.clusters.len()].iter().cycle().skip(plane % self.members);
            Placement {
                addresses: members.take(connections).map(|member| member.address(plane)).collect(),
                prefix: if is_shared { format!("/{plane:08}") } else { "/registry".to_owned() },
                compacts: !is_shared || plane == 0,
            }
        };
        planes.map(placement).collect()
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.clusters.iter().flatten().map(Server::pid).collect()
    }

    /// Returns how often all members have synced their logs.
    pub(super) fn log_syncs(&self) -> anyhow::Result<f64> {
        let sampled = &self.clusters[..self.clusters.len().min(SAMPLED_CLUSTERS)];
        let of_member = |member| metrics::value(member, "etcd_disk_wal_fsync_duration_seconds_count");
        let syncs: f64 = sampled.iter().flatten().map(of_member).sum::<anyhow::Result<_>>()?;
        Ok(syncs * self.clusters.len() as f64 / sampled.len() as f64)
    }

    /// Ends the servers. Returns the directory of their data.
    pub(super) fn end(self) -> PathBuf {
        self.setup.data_dir
    }
}
