//! Whether a cell serves a tenant that it lists. No other module decides by the fields that tell.

use tenure_admin_api::v1 as api;

/// What one cell has of a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Residence {
    /// The cell serves the tenant, also while a move pauses its writes.
    Served,
    /// The cell has the whole copy of a move, and does not serve it yet. If the tenant is moving
    /// back, the cell still proxies its clients to the URLs `proxied_to`.
    ///
    /// Version 0.1.0 reports a tenant that is moving back as [`Residence::Left`].
    Arriving { proxied_to: Vec<String> },
    /// The cell has a forwarding record, and proxies the tenant's clients to the URLs `to`.
    Left { to: Vec<String> },
}

impl Residence {
    pub fn of(tenant: &api::Tenant) -> Self {
        if !tenant.is_elsewhere {
            Residence::Served
        } else if tenant.is_awaited || tenant.served_by.is_empty() {
            Residence::Arriving { proxied_to: tenant.served_by.clone() }
        } else {
            Residence::Left { to: tenant.served_by.clone() }
        }
    }

    pub fn is_served(&self) -> bool {
        matches!(self, Residence::Served)
    }

    pub fn is_arriving(&self) -> bool {
        matches!(self, Residence::Arriving { .. })
    }

    pub fn has_left(&self) -> bool {
        matches!(self, Residence::Left { .. })
    }

    /// Returns the URLs to which the cell proxies the tenant's clients, if it does.
    pub fn proxied_to(&self) -> &[String] {
        match self {
            Residence::Served => &[],
            Residence::Arriving { proxied_to: urls } | Residence::Left { to: urls } => urls,
        }
    }

    /// Returns whether the cell proxies the tenant's clients.
    pub fn is_proxied(&self) -> bool {
        !self.proxied_to().is_empty()
    }

    /// Returns whether the cell proxies the tenant's clients to one of these URLs.
    pub(crate) fn leads_to(&self, urls: &[String]) -> bool {
        self.proxied_to().iter().any(|url| urls.contains(url))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_answer_of_a_cell_has_one_meaning() {
        let east = || vec!["https://east:2379".to_string()];
        for (is_elsewhere, is_awaited, served_by, wanted) in [
            (false, false, Vec::new(), Residence::Served),
            (true, true, Vec::new(), Residence::Arriving { proxied_to: Vec::new() }),
            // Version 0.1.0 never sets `is_awaited`.
            (true, false, Vec::new(), Residence::Arriving { proxied_to: Vec::new() }),
            (true, true, east(), Residence::Arriving { proxied_to: east() }),
            (true, false, east(), Residence::Left { to: east() }),
        ] {
            let tenant = api::Tenant { is_elsewhere, is_awaited, served_by, ..Default::default() };
            assert_eq!(Residence::of(&tenant), wanted);
            assert_eq!(wanted.proxied_to(), tenant.served_by);
        }
    }
}
