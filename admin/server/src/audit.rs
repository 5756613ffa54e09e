//! The audit log of the admin API: one line for each call, and one for each refused connection.
//!
//! A line says who called, what was asked, and what the result was. The time of the call is that of
//! the line. Lines go where the log goes, under the target [`AUDIT`], which no log level turns off.
//!
//! Life of a line:
//!
//! 1. It begins when the headers of a call have arrived, before anything else of the call is read
//!    ([`Line::begin`]).
//! 2. The method notes what was asked as soon as it has the message, and later what it answered
//!    ([`AuditedCall`]).
//! 3. The line is written when there is a response.
//! 4. There may never be one, because the client went away or the member stops. Then the line is
//!    written when the call is dropped, with the result `unknown`, because the change may still be
//!    made.
//!
//! So there is exactly one line, also for a malformed message and for a method that does not exist.
//!
//! Left out of the log: values, private keys, certificates and signing requests. Texts that a
//! caller can choose are cut at `TEXT_BYTES_MAX`.

use std::fmt::{self, Write as _};
use std::net::SocketAddr;
use std::sync::Arc;

use http::HeaderMap;
use parking_lot::Mutex;
use tenure_admin_api::v1 as api;
use tonic::{Code, Status};

use crate::convert::{hex, limits_of};

/// Target of the lines about calls of the admin API. They are written at every log level.
pub const AUDIT: &str = "audit";

/// Upper limit on the bytes of one field of a line. All labels that a tenant may have fit.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// The part of a path before the method.
const SERVICE: &str = "/tenure.admin.v1.Admin/";

/// The identity and address of a caller.
#[derive(Clone, Debug, Default)]
pub struct AuditedCaller(Arc<Shown>);

#[derive(Debug, Default)]
struct Shown {
    who: Option<String>,
    /// Serial number of the certificate, in hexadecimal.
    certificate: Option<String>,
    from: Option<String>,
}

impl AuditedCaller {
    /// Describes the other end of a connection: by the name and the serial number in its
    /// certificate, or as a user of this machine.
    pub fn new(name: Option<&str>, serial: Option<&[u8]>, user: Option<u32>, from: Option<SocketAddr>) -> Self {
        AuditedCaller(Arc::new(Shown {
            who: name.map(str::to_string).or_else(|| user.map(|user| format!("uid {user}"))),
            certificate: serial.map(hex),
            from: from.map(|from| from.to_string()),
        }))
    }

    /// Logs that a connection of this caller was refused. `left_out` is the number of such lines
    /// that were left out before this one.
    pub fn refused(&self, code: Code, reason: impl fmt::Display, left_out: u64) {
        let status = Status::new(code, reason.to_string());
        let asked = if left_out > 0 { format!("{left_out} more before it") } else { String::new() };
        write(self, "connect", &Said { asked, ..Said::default() }, Some(Err(&status)));
    }
}

/// Notes about a running call. The extensions of its request carry them.
#[derive(Clone, Debug, Default)]
pub struct AuditedCall(Arc<Mutex<Said>>);

#[derive(Debug, Default)]
struct Said {
    tenant: String,
    asked: String,
    answered: String,
}

impl AuditedCall {
    pub(crate) fn note_asked(&self, message: &impl AuditedRequest) {
        let mut said = self.0.lock();
        said.tenant = cut(message.tenant()).to_string();
        said.asked = words(|words| message.asked(words));
    }

    pub(crate) fn note_answered(&self, message: &impl AuditedResponse) {
        self.0.lock().answered = words(|words| message.answered(words));
    }
}

/// The line of one call. It is written when it is dropped.
#[derive(Debug)]
pub struct Line {
    caller: AuditedCaller,
    what: String,
    call: AuditedCall,
    ended: Option<Result<(), Status>>,
}

impl Line {
    /// Begins the line of a call with this path.
    pub fn begin(caller: AuditedCaller, path: &str) -> Self {
        let what = cut(path.strip_prefix(SERVICE).unwrap_or(path)).to_string();
        Line { caller, what, call: AuditedCall::default(), ended: None }
    }

    pub fn call(&self) -> AuditedCall {
        self.call.clone()
    }

    /// Ends the line with the result in the headers of a response. A response without an error has
    /// its status in the trailers, and only its message comes before them.
    pub fn end(mut self, headers: &HeaderMap) {
        self.ended = Some(match Status::from_header_map(headers) {
            Some(status) if status.code() != Code::Ok => Err(status),
            Some(_) | None => Ok(()),
        });
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        let ended = self.ended.as_ref().map(|ended| ended.as_ref().copied());
        write(&self.caller, &self.what, &self.call.0.lock(), ended);
    }
}

fn write(caller: &AuditedCaller, what: &str, said: &Said, ended: Option<Result<(), &Status>>) {
    let Shown { who, certificate, from } = &*caller.0;
    let who = who.as_deref().map_or("nobody", cut);
    let certificate = certificate.as_deref().map(cut);
    let from = from.as_deref();

    let tenant = non_empty(&said.tenant);
    let asked = non_empty(&said.asked);
    let answered = non_empty(&said.answered);

    let (result, error) = match ended {
        Some(Ok(())) => {
            let result = "OK";
            return tracing::info!(
                target: AUDIT, who, certificate, from, what, tenant, asked, answered, result, "administration"
            );
        }
        Some(Err(status)) => (format!("{:?}", status.code()), non_empty(cut(status.message()))),
        None => ("unknown".to_string(), Some("nobody waited for the answer: it may be done")),
    };
    tracing::warn!(
        target: AUDIT, who, certificate, from, what, tenant, asked, answered, result, error, "administration"
    );
}

fn non_empty(text: &str) -> Option<&str> {
    if text.is_empty() { None } else { Some(text) }
}

fn cut(text: &str) -> &str {
    let end_max = TEXT_BYTES_MAX.min(text.len());
    let end = (0..=end_max).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
    &text[..end]
}

/// Text of the form `name=value name=value`.
#[derive(Default)]
pub(crate) struct Words(String);

fn words(say: impl FnOnce(&mut Words)) -> String {
    let mut words = Words::default();
    say(&mut words);
    match cut(&words.0) {
        all if all.len() == words.0.len() => words.0,
        part => format!("{part}…"),
    }
}

impl Words {
    fn add(&mut self, name: &str, value: impl fmt::Display) {
        // Nothing beyond the limit will be written.
        if self.0.len() <= TEXT_BYTES_MAX {
            let blank = if self.0.is_empty() { "" } else { " " };
            // Writing to a string cannot fail.
            let _ = write!(self.0, "{blank}{name}={value}");
        }
    }

    /// Adds a flag that is set, or a number that is not 0.
    fn add_if_set<T: fmt::Display + Default + PartialEq>(&mut self, name: &str, value: T) {
        if value != T::default() {
            self.add(name, value);
        }
    }

    /// Adds a text that the caller chose, quoted.
    fn add_text(&mut self, name: &str, value: &str) {
        self.add(name, format_args!("{:?}", cut(value)));
    }

    fn add_limits(&mut self, limits: Option<api::Limits>, reset: &[String]) {
        for (limit, value) in limits_of(limits) {
            self.add(limit.name(), value);
        }
        for name in reset {
            self.add_text("reset", name);
        }
    }

    fn add_labels<'a>(&mut self, labels: impl IntoIterator<Item = (&'a String, &'a String)>) {
        let mut labels: Vec<_> = labels.into_iter().collect();
        labels.sort();
        for (name, value) in labels {
            self.add("label", format_args!("{:?}:{:?}", cut(name), cut(value)));
        }
    }
}

/// A request that can be described in the log without its secrets.
pub(crate) trait AuditedRequest {
    /// Returns the name of the request's tenant. It is empty if the request is about no tenant.
    fn tenant(&self) -> &str {
        ""
    }

    fn asked(&self, _words: &mut Words) {}
}

/// A response with facts that the request does not have. It describes them in the log without its
/// secrets.
pub(crate) trait AuditedResponse {
    fn answered(&self, _words: &mut Words) {}

    /// Returns the response as it is sent. Only a stream may still end with a refusal.
    fn with_reasons(self) -> Self
    where
        Self: Sized,
    {
        self
    }
}

impl<T: 'static> AuditedResponse for futures::stream::BoxStream<'static, Result<T, Status>> {
    fn with_reasons(self) -> Self {
        crate::reasons::with_reasons(self)
    }
}

/// What one call of `WriteHistory` has written.
#[derive(Default)]
pub(crate) struct HistoryWritten {
    pub(crate) tenant: String,
    pub(crate) pieces: u64,
    pub(crate) bytes: u64,
}

impl AuditedRequest for HistoryWritten {
    fn tenant(&self) -> &str {
        &self.tenant
    }

    fn asked(&self, words: &mut Words) {
        words.add("pieces", self.pieces);
        words.add("bytes", self.bytes);
    }
}

impl AuditedRequest for api::ReadFolderRequest {
    fn tenant(&self) -> &str {
        self.read.as_ref().map_or("", |read| &read.tenant)
    }

    fn asked(&self, words: &mut Words) {
        if let Some(read) = &self.read {
            read.asked(words);
        }
        self.folders.iter().for_each(|folder| words.add_text("folder", folder));
    }
}

impl AuditedRequest for api::ReadFolderChangesRequest {
    fn tenant(&self) -> &str {
        self.changes.as_ref().map_or("", |changes| &changes.tenant)
    }

    fn asked(&self, words: &mut Words) {
        if let Some(changes) = &self.changes {
            changes.asked(words);
        }
        self.folders.iter().for_each(|folder| words.add_text("folder", folder));
    }
}

impl AuditedRequest for api::RestoreStayRequest {
    fn tenant(&self) -> &str {
        self.restore.as_ref().map_or("", |restore| &restore.tenant)
    }

    fn asked(&self, words: &mut Words) {
        if let Some(restore) = &self.restore {
            restore.asked(words);
        }
        words.add("stay_id", self.stay_id);
    }
}

/// Implements [`AuditedRequest`]. A row names a message, the field that has its tenant if there is
/// one, and what else the log says of it.
macro_rules! requests {
    ($($message:ident $(($tenant:ident))? $(=> |$request:ident, $words:ident| $say:expr)?,)*) => {
        $(impl AuditedRequest for api::$message {
            $(fn tenant(&self) -> &str {
                &self.$tenant
            })?

            $(fn asked(&self, $words: &mut Words) {
                let $request = self;
                $say
            })?
        })*
    };
}

requests! {
    CreateTenantRequest(name) => |request, words| {
        words.add_limits(request.limits, &[]);
        words.add_labels(&request.labels);
    },
    GetTenantRequest(name),
    GetTenantFactsRequest(name),
    ListTenantsRequest => |request, words| {
        words.add_labels(&request.labels);
        words.add_if_set("deleting", request.deleting);
    },
    UpdateTenantRequest(name) => |request, words| {
        words.add_limits(request.limits, &request.reset_limits);
        words.add_labels(&request.labels);
        for name in &request.remove_labels {
            words.add_text("remove_label", name);
        }
    },
    SetTenantStateRequest(name) => |request, words| {
        match api::State::try_from(request.state) {
            Ok(state) => words.add("state", state.as_str_name()),
            Err(_) => words.add("state", request.state),
        }
    },
    ChangeTenantStateRequest(name) => |request, words| {
        match api::State::try_from(request.state) {
            Ok(state) => words.add("state", state.as_str_name()),
            Err(_) => words.add("state", request.state),
        }
        words.add_labels(&request.labels);
        for name in &request.remove_labels {
            words.add_text("remove_label", name);
        }
    },
    DeleteTenantRequest(name) => |request, words| {
        if let Some(id) = request.id {
            words.add("id", id);
        }
    },
    GetUsageRequest(name),
    TopRequest,
    IssueCredentialsRequest(tenant) => |request, words| {
        words.add_text("user", &request.user);
        words.add("ttl_seconds", request.ttl_seconds);
        words.add("admin", request.admin);
    },
    RevokeCredentialsRequest(tenant) => |request, words| {
        if !request.serial.is_empty() {
            words.add_text("serial", &request.serial);
        }
        words.add_if_set("all", request.all);
        words.add_if_set("before_ms", request.before_ms);
    },
    SetTrustedCaRequest(tenant) => |request, words| {
        words.add("trusted_ca", if request.ca_pem.trim().is_empty() { "removed" } else { "set" });
    },
    GetAccessRequest,
    UpdateAccessRequest => |request, words| {
        if let Some(is_shared) = request.is_shared {
            words.add("shared", is_shared);
        }
        for url in &request.client_urls {
            words.add_text("client_url", url);
        }
        words.add_if_set("reset_client_urls", request.reset_client_urls);
    },
    ListCredentialsRequest(tenant),
    ListManyCredentialsRequest => |request, words| words.add("tenants", request.tenants.len()),
    ListAllTenantsRequest,
    CompactTenantRequest(name) => |request, words| words.add("revision", request.revision),
    DisarmTenantRequest(name),
    BeginRestoreRequest(name) => |request, words| {
        words.add("source", hex(&request.source));
        words.add_limits(request.limits, &[]);
        words.add_labels(&request.labels);
        words.add_if_set("replace", request.replace);
    },
    FinishRestoreRequest(name) => |request, words| {
        words.add("id", request.id);
        words.add_if_set("keep_revisions", request.keep_revisions);
    },
    CancelRestoreRequest(name),
    CloneTenantRequest(name) => |request, words| {
        words.add_text("from", &request.from);
        words.add_if_set("at_revision", request.at_revision);
        words.add_if_set("replace", request.replace);
        words.add_limits(request.limits, &[]);
        words.add_labels(&request.labels);
    },
    FinishWholeRestoreRequest(name) => |request, words| {
        words.add("id", request.id);
        words.add_if_set("replace_data", request.replace_data);
        words.add_if_set("undelete", request.undelete);
    },
    CompactRestoreRequest => |request, words| {
        words.add("id", request.id);
        words.add("revision", request.revision);
    },
    HashRestoreRequest => |request, words| words.add("id", request.id),
    MatchRestoreRequest => |request, words| words.add("id", request.id),
    GetBackupRequest(tenant),
    ListBackupKeysRequest,
    RestoreFromBackupRequest(tenant) => |request, words| {
        words.add_if_set("at_revision", request.at_revision);
        words.add_if_set("at_seconds", request.at_seconds);
        if let Some(folder) = request.folders.first() {
            words.add_text("folder", folder);
        }
        words.add_if_set("id", request.id);
    },
    ShredTenantRequest(name) => |request, words| words.add_text("uid", &request.uid),
    ShredInFoldersRequest(name) => |request, words| {
        words.add_text("uid", &request.uid);
        request.folders.iter().for_each(|folder| words.add_text("folder", folder));
    },
    ListFoldersRequest(tenant),
    GetMemberReportRequest,
    GetMemberRequest,
    GetWaitsRequest,
    ListClientsRequest(tenant),
    GetSignedFromRequest(name),
    AdoptCellRequest => |request, words| words.add("records", request.records.len()),
    ReadBackupRequest(tenant) => |request, words| {
        words.add_if_set("at_revision", request.at_revision);
        words.add_if_set("at_seconds", request.at_seconds);
    },
    HashTenantRequest(name) => |request, words| words.add("revision", request.revision),
    ReadHistoryRequest(name),
    GetHighestLimitsRequest,
    ChangesRequest(tenant) => |request, words| {
        for (name, moment) in [("from", request.from), ("to", request.to)] {
            words.add_if_set(&format!("{name}_revision"), moment.unwrap_or_default().revision);
            words.add_if_set(&format!("{name}_seconds"), moment.unwrap_or_default().seconds);
        }

        let parts = if request.value_key_parts.is_empty() { &request.key_parts } else { &request.value_key_parts };
        parts.iter().for_each(|part| words.add_text("key_part", &String::from_utf8_lossy(part)));
    },
    ListActivityRequest(tenant) => |request, words| words.add("from_seconds", request.from_seconds),
    ReadKeyRequest(tenant) => |request, words| words.add_text("key", &String::from_utf8_lossy(&request.key)),
    WriteKeysRequest(tenant) => |request, words| {
        for write in &request.writes {
            words.add_text(if write.value.is_some() { "put" } else { "delete" }, &String::from_utf8_lossy(&write.key));
        }
    },
    PauseTenantRequest(name) => |request, words| {
        words.add("number", request.number);
        words.add_if_set("resume", request.resume);
    },
    LetTenantGoRequest(name) => |request, words| {
        words.add("number", request.number);
        words.add_text("to", &request.endpoints.join(","));
    },
    ForwardTenantRequest(name) => |request, words| {
        words.add("id", request.id);
        if let Some(to) = &request.to {
            words.add_text("to", &to.endpoints.join(","));
        }
        words.add_if_set("drop_data", request.drop_data);
        words.add_if_set("dry_run", request.dry_run);
    },
    PrepareMoveRequest(name),
    AwaitTenantRequest(name) => |request, words| words.add("id", request.id),
    ServeTenantRequest(name),
    ListRestoresRequest,
    GetCellRequest,
    GetCellStatusRequest,
    GetCellProblemRequest,
    GetMemberProblemsRequest,
    GetClusterVersionRequest,
    FinalizeCellRequest,
    DowngradeCellRequest => |request, words| {
        if let Some(version) = request.version {
            words.add("version", version);
        }
    },
    SkipCommandRequest => |request, words| {
        words.add("entry", request.entry);
        words.add("accept_loss", request.accept_loss);
    },
    UpdateCellRequest => |request, words| words.add_limits(request.default_limits, &request.reset_limits),
}

/// Implements [`AuditedResponse`]. A row names a message, and what the log says of it.
macro_rules! responses {
    ($($message:ident $(=> |$response:ident, $words:ident| $say:expr)?,)*) => {
        $(impl AuditedResponse for api::$message {
            $(fn answered(&self, $words: &mut Words) {
                let $response = self;
                $say
            })?
        })*
    };
}

responses! {
    CreateTenantResponse => |response, words| {
        words.add("created", response.created);
        words.add("id", response.tenant.as_ref().map_or(0, |tenant| tenant.id));
    },
    GetTenantResponse,
    GetTenantFactsResponse,
    ListTenantsResponse,
    UpdateTenantResponse,
    SetTenantStateResponse,
    ChangeTenantStateResponse => |response, words| words.add("changed", response.is_changed),
    DeleteTenantResponse => |response, words| words.add("deleted", response.deleted),
    GetUsageResponse,
    TopResponse,
    IssueCredentialsResponse => |response, words| {
        words.add("serial", &response.serial);
        words.add("not_after_ms", response.not_after_ms);
    },
    RevokeCredentialsResponse,
    SetTrustedCaResponse,
    GetAccessResponse,
    ListCredentialsResponse,
    BeginRestoreResponse => |response, words| {
        words.add("began", response.began);
        words.add("id", response.id);
    },
    FinishRestoreResponse,
    CancelRestoreResponse => |response, words| words.add("cancelled", response.cancelled),
    CloneTenantResponse => |response, words| {
        words.add("created", response.created);
        words.add("complete", response.tenant.is_some());
    },
    FinishWholeRestoreResponse,
    GetBackupResponse,
    ListBackupKeysResponse,
    RestoreFromBackupResponse => |response, words| words.add("complete", response.is_done),
    ShredTenantResponse => |response, words| words.add("uid", &response.uid),
    GetMemberReportResponse,
    GetMemberResponse,
    GetWaitsResponse,
    ListClientsResponse,
    GetSignedFromResponse,
    CompactRestoreResponse,
    ClusterVersionResponse,
    SkipCommandResponse,
    AdoptCellResponse,
    GetHighestLimitsResponse,
    GetCellProblemResponse,
    GetMemberProblemsResponse,
    HashTenantResponse,
    MatchRestoreResponse,
    ReadKeyResponse,
    WriteKeysResponse => |response, words| words.add("done", response.done.iter().filter(|done| **done).count()),
    PauseTenantResponse,
    LetTenantGoResponse,
    ForwardTenantResponse,
    PrepareMoveResponse,
    AwaitTenantResponse,
    ServeTenantResponse,
    ListRestoresResponse,
    GetCellResponse,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_asked_is_bounded_and_cannot_look_like_something_else() {
        let labels = [("a\" all=true".to_string(), "é".repeat(TEXT_BYTES_MAX))].into();
        let asked = words(|words| api::ListTenantsRequest { labels, ..Default::default() }.asked(words));
        assert!(asked.starts_with(r#"label="a\" all=true":"é"#), "{}", &asked[..40]);
        assert!(asked.ends_with('…') && asked.len() <= TEXT_BYTES_MAX + '…'.len_utf8(), "{}", asked.len());
        assert_eq!(
            words(|words| api::SetTenantStateRequest { state: 77, ..Default::default() }.asked(words)),
            "state=77"
        );
    }
}
