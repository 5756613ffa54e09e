//! What all connections of one listener share.
//!
//! [`Terms`] says how a listener treats its connections: which tenant they belong to, what is
//! served on them and whether they use TLS. [`ListenerServices`] is what requests are served with.
//! It is the same for all listeners of a member.

use std::sync::Arc;

use tenure_cell::fairness::task_turns::Turns;

use crate::http::services::{self, Serves};
use crate::identity::Sharing;
use crate::net::admin_relay::MemberAdmin;
use crate::net::handshakes::Handshakes;
use crate::net::limits::ConnectionLimits;
use crate::net::roll::StopTimes;
use crate::net::slots::ConnectionSlots;
use crate::process::log_limit::LogLimit;
use crate::tls::listener::Tls;

/// The rules for every connection of a listener.
pub(crate) struct Terms {
    /// The tenant of all its connections, if the listener is a tenant's own.
    pub(crate) tenant: Option<String>,
    pub(crate) serves: Serves,
    pub(crate) tls: Option<Tls>,
    /// Whether the certificates of clients count. On a listener that is no tenant's own, they name
    /// the tenant.
    pub(crate) client_cert_auth: bool,
    /// The domain below which server names stand for tenants.
    pub(crate) cell_domain: Option<String>,
    pub(crate) handshakes: Arc<Handshakes>,
}

/// What requests are served with.
#[derive(Clone)]
pub(crate) struct ListenerServices {
    /// The services for clients of tenants.
    pub(crate) http: services::Services,
    /// The admin API.
    pub(crate) admin: Arc<MemberAdmin>,
    pub(crate) slots: ConnectionSlots,
    pub(crate) sharing: Sharing,
    pub(crate) turns: Arc<Turns>,
    pub(crate) limits: ConnectionLimits,
    pub(crate) stop_times: StopTimes,
    /// Limits the log lines about refused connections.
    pub(crate) refused: Arc<LogLimit>,
    /// The same for clients of suspended tenants, which try again for as long as that lasts.
    pub(crate) refused_suspended: Arc<LogLimit<1, 60>>,
    /// Limits the lines of the audit log about refused administrators.
    pub(crate) refused_administration: Arc<LogLimit>,
}
