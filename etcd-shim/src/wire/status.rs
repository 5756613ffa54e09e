//! Errors that arise before a request reaches its tenant, with the codes and texts of etcd's gRPC
//! library (docs/etcd-behaviour.md, "Errors").

use tonic::{Code, Status};

/// Refusal of a service method that does not exist (docs/reference/compatibility.md).
pub(crate) fn not_built(method: &str) -> Status {
    Status::unimplemented(format!("etcdserver: {method} is not implemented"))
}

/// Error for a bug of Tenure: the state machine answered a command with the reply of another.
pub(crate) fn mismatched_reply(command: &str) -> Status {
    Status::internal(format!("etcdserver: {command} got the reply of another command"))
}

/// Puts a refusal of tonic, which no service saw, into the words of etcd's gRPC library. Any other
/// status stays as it is.
///
/// `http/grpc_call.rs` applies it to the status of a response. The streaming services apply it to
/// the status with which a client's stream ends.
pub(crate) fn in_etcds_words(status: Status) -> Status {
    if status.code() == Code::OutOfRange
        && let Some((found, limit)) =
            between(status.message(), TOO_LARGE).zip(between(status.message(), TOO_LARGE_LIMIT))
    {
        return Status::resource_exhausted(format!("grpc: received message larger than max ({found} vs. {limit})"));
    }

    if status.code() == Code::Unimplemented
        && let Some(encoding) = between(status.message(), UNKNOWN_ENCODING)
    {
        let text = format!("grpc: Decompressor is not installed for grpc-encoding \"{encoding}\"");
        return Status::unimplemented(text);
    }
    status
}

/// Parts of tonic's texts: what stands before and behind a value.
const TOO_LARGE: (&str, &str) = ("Error, decoded message length too large: found ", " bytes");
const TOO_LARGE_LIMIT: (&str, &str) = ("the limit is: ", " bytes");
const UNKNOWN_ENCODING: (&str, &str) = ("Content is compressed with `", "` which isn't supported");

fn between<'a>(text: &'a str, (before, behind): (&str, &str)) -> Option<&'a str> {
    Some(text.split_once(before)?.1.split_once(behind)?.0)
}

#[cfg(test)]
mod tests {
    use tenure_cell::error::CellError;
    use tenure_storage::Refusal;

    use super::*;

    #[test]
    fn tonics_texts_become_etcds() {
        let large = "Error, decoded message length too large: found 2097172 bytes, the limit is: 2097152 bytes";
        let large = in_etcds_words(Status::out_of_range(large));
        let expected = "grpc: received message larger than max (2097172 vs. 2097152)";
        assert_eq!((large.code(), large.message()), (Code::ResourceExhausted, expected));
        let zstd = in_etcds_words(Status::unimplemented("Content is compressed with `zstd` which isn't supported"));
        let expected = "grpc: Decompressor is not installed for grpc-encoding \"zstd\"";
        assert_eq!((zstd.code(), zstd.message()), (Code::Unimplemented, expected));
        let ours: Status = CellError::from(Refusal::FutureRevision).into();
        assert_eq!(in_etcds_words(ours.clone()).message(), ours.message());
    }
}
