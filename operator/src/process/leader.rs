//! Leader election on a Lease, by client-go's rules.
//!
//! A candidate takes a Lease that it has seen unchanged for the Lease's duration. A leader stops
//! after two thirds of that without a renewal. No clocks of two machines are compared.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, ResourceExt as _};
use tokio::time::{Instant, sleep, timeout};

use crate::objects::MANAGER;

/// Attempts within the duration of the Lease.
const ATTEMPTS: u32 = 8;

pub(crate) struct Candidate {
    leases: Api<Lease>,
    identity: String,
    lease_seconds: u16,
    /// The version of the Lease that was read last, and when it was first read.
    seen: (Option<String>, Instant),
}

impl Candidate {
    pub(crate) fn new(leases: Api<Lease>, lease_seconds: u16) -> Self {
        let identity = format!("{}_{:016x}", std::env::var("HOSTNAME").unwrap_or_default(), rand::random::<u64>());
        Candidate { leases, identity, lease_seconds, seen: (None, Instant::now()) }
    }

    fn duration(&self) -> Duration {
        Duration::from_secs(self.lease_seconds.into())
    }

    /// Waits for the Lease, and runs `work` until it is lost.
    pub(crate) async fn lead(&mut self, work: impl Future<Output = ()>) {
        let mut held_at = self.hold().await;
        tracing::info!(identity = self.identity, "this operator leads");

        let renewals = async {
            loop {
                let deadline = held_at + self.duration() * 2 / 3;
                sleep(self.duration() / ATTEMPTS).await;
                match tokio::time::timeout_at(deadline, self.hold()).await {
                    Ok(at) => held_at = at,
                    Err(_) => return,
                }
            }
        };
        tokio::select! {
            () = renewals => {}
            () = work => {}
        }
    }

    /// Tries until the Lease is taken or renewed. Returns when the successful attempt began.
    async fn hold(&mut self) -> Instant {
        loop {
            let began = Instant::now();
            match timeout(self.duration() / 2, self.try_hold()).await {
                Ok(Ok(true)) => return began,
                Ok(Ok(false)) => {}
                Ok(Err(error)) => tracing::warn!(%error, "hold the Lease; attempts go on"),
                Err(_) => tracing::warn!("hold the Lease: Kubernetes does not answer; attempts go on"),
            }
            sleep(self.duration() / ATTEMPTS).await;
        }
    }

    async fn try_hold(&mut self) -> kube::Result<bool> {
        let mut lease = self.leases.get_opt(MANAGER).await?.unwrap_or_default();
        if lease.resource_version() != self.seen.0 {
            self.seen = (lease.resource_version(), Instant::now());
        }

        let spec = lease.spec.get_or_insert_default();
        let now = Some(MicroTime(Timestamp::now()));
        if spec.holder_identity.as_ref() != Some(&self.identity) {
            let duration = Duration::from_secs(spec.lease_duration_seconds.unwrap_or(0).unsigned_abs().into());
            if spec.holder_identity.is_some() && self.seen.1.elapsed() < duration {
                return Ok(false);
            }
            spec.holder_identity = Some(self.identity.clone());
            spec.lease_transitions = Some(spec.lease_transitions.map_or(0, |count| count.saturating_add(1)));
            spec.acquire_time.clone_from(&now);
        }

        spec.renew_time = now;
        spec.lease_duration_seconds = Some(self.lease_seconds.into());

        match lease.metadata.name.replace(MANAGER.to_string()) {
            None => self.leases.create(&PostParams::default(), &lease).await?,
            Some(_) => self.leases.replace(MANAGER, &PostParams::default(), &lease).await?,
        };
        Ok(true)
    }

    /// Frees the Lease if this process has it. If that fails, the Lease expires.
    pub(crate) async fn resign(self) {
        let freed = async {
            let mut lease = self.leases.get(MANAGER).await.ok()?;
            lease.spec.as_mut()?.holder_identity.take_if(|holder| *holder == self.identity)?;
            self.leases.replace(MANAGER, &PostParams::default(), &lease).await.ok()
        };
        let _ = timeout(self.duration() / 2, freed).await;
    }
}
