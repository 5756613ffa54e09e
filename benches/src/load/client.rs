//! One simulated client: it makes its next request and checks the response.
//!
//! A [`Client`] is a small state machine without I/O; a run sends its requests and passes it the
//! responses. The clients of one run share their [`Keyspace`].

use std::rc::Rc;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tenure_etcd_shim::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use tenure_etcd_shim::proto::etcdserverpb::request_op;
use tenure_etcd_shim::proto::etcdserverpb::{
    Compare, LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};

use super::keyspace::{Keyspace, STAMP_BYTES, number_of};
use super::pods;
use super::workload::Workload;
use crate::wire::fields::{integer, submessages};

/// A request, ready to be sent.
pub enum Request {
    Put(PutRequest),
    Txn(TxnRequest),
    Range(RangeRequest),
    RangeStream(RangeRequest),
    LeaseGrant(LeaseGrantRequest),
    /// Sent on the client's own stream, which also carries the response.
    LeaseKeepAlive(LeaseKeepAliveRequest),
}

/// A client's next request, and the tenant that it is for.
pub struct Next {
    pub tenant: usize,
    pub request: Request,
}

/// Result of a request that was answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Done {
    /// Counted in [`Workload::unit`].
    pub units: u64,
    /// The response lacks something that it must hold.
    pub wrong: bool,
}

/// One client; see the module's essay.
pub struct Client {
    workload: Workload,
    number: u64,
    clients: u64,
    space: Rc<Keyspace>,
    random: SmallRng,
    current: Current,
    lease: i64,
    /// Tenant of a client that holds a lease.
    home: Option<usize>,
    /// Keys received so far of the current response.
    keys: u64,
    page: Option<Page>,
    now_ns: Rc<dyn Fn() -> u64>,
}

/// Kind of the response that is expected next.
enum Current {
    Other,
    Get,
    Txn {
        tenant: usize,
        key: u64,
        succeeded: bool,
    },
    /// A txn whose key's revision is not kept.
    Pod {
        succeeded: bool,
    },
    /// The revisions of all keys of the tenant.
    Revisions {
        tenant: usize,
    },
    Keys {
        tenant: usize,
        expected: Option<u64>,
    },
    Grant,
}

struct Page {
    tenant: usize,
    next: Bytes,
    revision: i64,
    left: u64,
}

impl Client {
    /// Number `number` of `clients`. `now_ns` stamps watched values.
    pub fn new(
        workload: Workload,
        number: u64,
        clients: u64,
        space: Rc<Keyspace>,
        now_ns: Rc<dyn Fn() -> u64>,
    ) -> Self {
        Client {
            workload,
            number,
            clients,
            space,
            random: SmallRng::seed_from_u64(number),
            current: Current::Other,
            lease: 0,
            home: None,
            keys: 0,
            page: None,
            now_ns,
        }
    }

    /// A request for the revisions of one tenant's keys, which updates compare with. `None`: they
    /// were requested for every tenant.
    pub fn next_revisions(&mut self) -> Option<Next> {
        let tenant = self.space.next_unlearnt()?;
        self.current = Current::Revisions { tenant };
        let request = Request::Range(RangeRequest { keys_only: true, ..self.space.range(tenant) });
        Some(Next { tenant, request })
    }

    /// The next request of the workload. `None`: nothing is left to do.
    pub fn next_request(&mut self) -> Option<Next> {
        self.keys = 0;
        self.current = Current::Other;
        let drawn = self.space.tenant(&mut self.random);
        // A lease belongs to one tenant, so a client that holds one stays with its tenant.
        let holds_lease = matches!(self.workload, Workload::LeaseKeepAlive | Workload::Mixed);
        let tenant = if holds_lease { *self.home.get_or_insert(drawn) } else { drawn };
        let request = match self.workload {
            _ if holds_lease && self.lease == 0 => {
                self.current = Current::Grant;
                Request::LeaseGrant(LeaseGrantRequest { ttl: 3600, id: 0 })
            }
            Workload::Put => self.put(tenant),
            Workload::KubeTxn | Workload::KubeWatched => self.kube_txn(tenant, self.space.value_bytes, 0),
            Workload::Get => self.get(tenant, false),
            Workload::GetSerializable => self.get(tenant, true),
            Workload::List => Request::Range(self.list(tenant)),
            Workload::ListPaged => return Some(self.next_page(tenant)),
            Workload::Stream => Request::RangeStream(self.list(tenant)),
            Workload::Watch => self.stamped_put(tenant),
            Workload::LeaseGrant => Request::LeaseGrant(LeaseGrantRequest { ttl: 3600, id: 0 }),
            Workload::LeaseKeepAlive => Request::LeaseKeepAlive(LeaseKeepAliveRequest { id: self.lease }),
            Workload::Mixed => self.mixed(tenant),
            Workload::Fill => return self.fill(),
            Workload::CreatePods => {
                let (tenant, number) = self.space.next_scattered()?;
                return Some(Next { tenant, request: self.write_pod(tenant, number, CompareResult::Equal) });
            }
            // A client's own generator would choose the same pods in the next run.
            Workload::UpdatePods => {
                self.write_pod(tenant, rand::random_range(0..self.space.keys), CompareResult::Greater)
            }
        };
        Some(Next { tenant, request })
    }

    fn own_key(&mut self) -> u64 {
        let own = (self.space.keys / self.clients).max(1);
        self.number + self.clients * self.random.random_range(0..own)
    }

    fn put(&mut self, tenant: usize) -> Request {
        let number = self.random.random_range(0..self.space.keys);
        let key = self.space.key(tenant, number);
        let value = self.space.value_of(&key, &mut self.random, self.space.value_bytes);
        Request::Put(PutRequest { key, value, ..PutRequest::default() })
    }

    fn stamped_put(&mut self, tenant: usize) -> Request {
        let number = self.random.random_range(0..self.space.keys);
        let key = self.space.key(tenant, number);
        let mut value = self.space.value_of(&key, &mut self.random, self.space.value_bytes.max(STAMP_BYTES)).to_vec();
        value[..STAMP_BYTES].copy_from_slice(&(self.now_ns)().to_be_bytes());
        Request::Put(PutRequest { key, value: value.into(), ..PutRequest::default() })
    }

    /// The update of kube-apiserver (docs/etcd-behaviour.md, "Kubernetes: requests"). The compare
    /// succeeds because the client is the key's only writer.
    fn kube_txn(&mut self, tenant: usize, value_bytes: usize, lease: i64) -> Request {
        let number = self.own_key();
        let key = self.space.key(tenant, number);
        let value = self.space.value_of(&key, &mut self.random, value_bytes);
        self.current = Current::Txn { tenant, key: number, succeeded: false };
        let mod_revision = self.space.mod_revision(tenant, number);
        let put = PutRequest { key: key.clone(), value, lease, ..PutRequest::default() };
        Request::Txn(if_unchanged(key, mod_revision, request_op::Request::RequestPut(put)))
    }

    /// The txn of kube-apiserver, but its guard compares the mod revision with 0. That costs a
    /// server the same, and needs no list of a million revisions first.
    fn write_pod(&mut self, tenant: usize, number: u64, guard: CompareResult) -> Request {
        self.current = Current::Pod { succeeded: false };
        let key = self.space.key(tenant, number);
        let put = PutRequest { key: key.clone(), value: pods::next_version(number).into(), ..PutRequest::default() };

        let mut txn = if_unchanged(key, 0, request_op::Request::RequestPut(put));
        txn.compare[0].result = guard.into();
        Request::Txn(txn)
    }

    fn get(&mut self, tenant: usize, serializable: bool) -> Request {
        self.current = Current::Get;
        let number = self.random.random_range(0..self.space.keys);
        Request::Range(RangeRequest { key: self.space.key(tenant, number), serializable, ..RangeRequest::default() })
    }

    fn list(&mut self, tenant: usize) -> RangeRequest {
        self.current = Current::Keys { tenant, expected: Some(self.space.keys) };
        self.space.range(tenant)
    }

    fn next_page(&mut self, tenant: usize) -> Next {
        let page_keys = u64::try_from(self.space.page_keys).unwrap_or(1);
        let (tenant, range, expected) = match &self.page {
            Some(page) => {
                let range =
                    RangeRequest { key: page.next.clone(), revision: page.revision, ..self.space.range(page.tenant) };
                (page.tenant, range, page.left.min(page_keys))
            }
            None => (tenant, self.space.range(tenant), self.space.keys.min(page_keys)),
        };
        self.current = Current::Keys { tenant, expected: Some(expected) };
        Next { tenant, request: Request::Range(RangeRequest { limit: self.space.page_keys, ..range }) }
    }

    /// Shares and sizes of requests as in a cluster whose nodes renew their leases while a
    /// deployment rolls.
    fn mixed(&mut self, tenant: usize) -> Request {
        match self.random.random_range(0..100) {
            // A node's lease object.
            0..40 => self.kube_txn(tenant, 300, 0),
            // A pod's status.
            40..65 => self.kube_txn(tenant, 2048, 0),
            // An event, which expires with its lease.
            65..75 => self.kube_txn(tenant, 700, self.lease),
            75..95 => self.get(tenant, false),
            95..97 => {
                self.current = Current::Keys { tenant, expected: None };
                Request::Range(RangeRequest { count_only: true, ..self.space.range(tenant) })
            }
            _ => {
                self.current = Current::Keys { tenant, expected: None };
                Request::Range(RangeRequest { limit: self.space.page_keys, ..self.space.range(tenant) })
            }
        }
    }

    fn fill(&mut self) -> Option<Next> {
        let (tenant, numbers) = self.space.next_unfilled()?;
        self.keys = numbers.end - numbers.start;
        let puts = numbers.map(|number| {
            let key = self.space.key(tenant, number);
            let value = self.space.value_of(&key, &mut self.random, self.space.value_bytes);
            let put = PutRequest { key, value, ..PutRequest::default() };
            RequestOp { request: Some(request_op::Request::RequestPut(put)) }
        });
        Some(Next { tenant, request: Request::Txn(TxnRequest { success: puts.collect(), ..TxnRequest::default() }) })
    }

    /// Takes one message of the response.
    pub fn message(&mut self, message: &[u8]) {
        match &mut self.current {
            Current::Other => {}
            Current::Get => self.keys += submessages(message, 2).count() as u64,
            Current::Revisions { tenant } => {
                for kv in submessages(message, 2) {
                    let key = submessages(kv, 1).next().unwrap_or_default();
                    if let Some(number) = number_of(key) {
                        self.space.learn(*tenant, number, integer(kv, 3).cast_signed());
                    }
                }
            }
            Current::Txn { tenant, key, succeeded } => {
                let header = submessages(message, 1).next().unwrap_or_default();
                *succeeded = integer(message, 2) == 1;
                let known = if *succeeded {
                    integer(header, 3)
                } else {
                    // The response of the range in the failure branch: the key as it is now.
                    let range = submessages(message, 3).flat_map(|op| submessages(op, 1)).next().unwrap_or_default();
                    submessages(range, 2).next().map_or(0, |kv| integer(kv, 3))
                };
                self.space.learn(*tenant, *key, known.cast_signed());
            }
            Current::Pod { succeeded } => *succeeded = integer(message, 2) == 1,
            Current::Keys { tenant, .. } => {
                let tenant = *tenant;
                self.on_keys(tenant, message);
            }
            Current::Grant => self.lease = integer(message, 2).cast_signed(),
        }
    }

    fn on_keys(&mut self, tenant: usize, message: &[u8]) {
        // Each message of a RangeStream holds the response of a Range.
        let inner = if self.workload == Workload::Stream {
            submessages(message, 1).next().unwrap_or_default()
        } else {
            message
        };
        let mut last: &[u8] = &[];
        for kv in submessages(inner, 2) {
            self.keys += 1;
            last = kv;
        }
        if self.workload == Workload::ListPaged {
            let count = integer(inner, 4);
            let header = submessages(inner, 1).next().unwrap_or_default();
            let key = submessages(last, 1).next().unwrap_or_default();
            let revision = self.page.as_ref().map_or(integer(header, 3).cast_signed(), |page| page.revision);
            let left_before = self.page.as_ref().map_or(self.space.keys, |page| page.left);
            // etcd's count is exact: the keys of this page and all after it.
            let exact = count == left_before;
            let left = count.saturating_sub(self.keys);
            let next = [key, &[0]].concat().into();
            self.page = (left > 0 && exact && self.keys > 0).then_some(Page { tenant, next, revision, left });
            if !exact {
                self.keys = 0;
            }
        }
    }

    /// Called when the call has ended with OK.
    pub fn done(&mut self) -> Done {
        match self.current {
            Current::Keys { expected, .. } => {
                let wrong = expected.is_some_and(|expected| expected != self.keys);
                let units = if self.workload == Workload::Mixed { 1 } else { self.keys };
                Done { units, wrong }
            }
            Current::Get => Done { units: 1, wrong: self.keys != 1 },
            Current::Other if self.workload == Workload::Fill => Done { units: self.keys, wrong: false },
            Current::Txn { succeeded, .. } | Current::Pod { succeeded } => Done { units: 1, wrong: !succeeded },
            Current::Other | Current::Revisions { .. } | Current::Grant => Done { units: 1, wrong: false },
        }
    }
}

/// Returns a txn that makes a change if the key has this mod revision, and else reads the key.
pub(crate) fn if_unchanged(key: Bytes, mod_revision: i64, change: request_op::Request) -> TxnRequest {
    let op = |request| RequestOp { request: Some(request) };
    TxnRequest {
        compare: vec![Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(mod_revision)),
            ..Compare::default()
        }],
        success: vec![op(change)],
        failure: vec![op(request_op::Request::RequestRange(RangeRequest { key, ..RangeRequest::default() }))],
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use tenure_etcd_shim::proto::etcdserverpb::{ResponseHeader, TxnResponse};
    use tenure_etcd_shim::wire::{KvRope, RangeResponse};
    use tenure_storage::key_value::KeyValue;

    use super::*;

    fn page(keys: &[Bytes], count: i64) -> Vec<u8> {
        let kv = |key| KeyValue { key, mod_revision: 2, create_revision: 2, version: 1, ..KeyValue::default() };
        let kvs: KvRope = keys.iter().map(|key| kv(&key[..]).encode()).collect();
        let header = Some(ResponseHeader { revision: 9, ..ResponseHeader::default() });
        RangeResponse { header, kvs, more: count > 2, count }.encode_to_vec()
    }

    /// A server whose count is fast but wrong must not look fast.
    #[test]
    fn a_page_starts_after_the_last_key_and_its_count_is_checked() {
        let space = Rc::new(Keyspace::new("/", 4, 10, 2, 1, 1.0));
        let key = |number| space.key(0, number);
        for (second_count, wrong) in [(2, false), (3, true)] {
            let mut client = Client::new(Workload::ListPaged, 0, 1, Rc::clone(&space), Rc::new(|| 0));
            let Some(Next { request: Request::Range(first), .. }) = client.next_request() else { panic!("a range") };
            assert_eq!((first.limit, first.revision), (2, 0));
            client.message(&page(&[key(0), key(1)], 4));
            assert_eq!(client.done(), Done { units: 2, wrong: false });
            let Some(Next { request: Request::Range(second), .. }) = client.next_request() else { panic!("a range") };
            assert_eq!((second.revision, &second.key[..]), (9, &[&key(1)[..], &[0]].concat()[..]));
            client.message(&page(&[key(2), key(3)], second_count));
            assert_eq!(client.done().wrong, wrong);
        }
    }

    /// An update whose compare fails writes nothing, so it must not count as a write.
    #[test]
    fn updates_compare_with_the_known_revision_and_a_failed_one_is_wrong() {
        let space = Rc::new(Keyspace::new("/", 2, 10, 2, 1, 1.0));
        let mut client = Client::new(Workload::KubeTxn, 0, 2, Rc::clone(&space), Rc::new(|| 0));
        let Some(Next { request: Request::Range(learn), .. }) = client.next_revisions() else { panic!("a range") };
        assert!(learn.keys_only);
        client.message(&page(&[space.key(0, 0), space.key(0, 1)], 2));
        assert_eq!(client.done(), Done { units: 1, wrong: false });
        assert!(client.next_revisions().is_none(), "there is one tenant");
        for (expected, succeeded) in [(2, true), (7, false)] {
            let Some(Next { request: Request::Txn(update), .. }) = client.next_request() else { panic!("a txn") };
            assert_eq!(update.compare[0].target_union, Some(TargetUnion::ModRevision(expected)));
            let header = Some(ResponseHeader { revision: 7, ..ResponseHeader::default() });
            client.message(&TxnResponse { header, succeeded, ..TxnResponse::default() }.encode_to_vec());
            assert_eq!(client.done(), Done { units: 1, wrong: !succeeded });
        }
    }
}
