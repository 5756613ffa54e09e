//! `grpc.health.v1.Health`: the health of this server, for load balancers and probes.
//!
//! There is one service, whose name is empty. It is serving until the member is about to stop.
//! A learner refuses here too (docs/etcd-behaviour.md, "Learners").

use std::collections::HashMap;

use tokio_stream::StreamExt;
use tonic::{Response, Status};

use crate::proto::grpc::health::v1::health_check_response::ServingStatus;
use crate::proto::grpc::health::v1::{HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse};
use crate::service::call::Call;
use crate::service::{Context, Responses};

/// The name that stands for the whole server.
const WHOLE_SERVER: &str = "";

/// The health service.
#[derive(Clone)]
pub(crate) struct HealthService {
    context: Context,
}

impl HealthService {
    pub(crate) fn new(context: Context) -> Self {
        HealthService { context }
    }

    fn status(&self) -> ServingStatus {
        if *self.context.cell.stopping().borrow() { ServingStatus::NotServing } else { ServingStatus::Serving }
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

impl HealthService {
    pub(crate) async fn check(
        &self,
        _: Call,
        request: HealthCheckRequest,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        self.context.check_voter()?;
        if request.service == WHOLE_SERVER {
            Ok(Response::new(response(self.status())))
        } else {
            Err(Status::not_found("unknown service"))
        }
    }

    pub(crate) async fn list(&self, _: Call, _: HealthListRequest) -> Result<Response<HealthListResponse>, Status> {
        self.context.check_voter()?;
        let statuses = HashMap::from([(WHOLE_SERVER.to_string(), response(self.status()))]);
        Ok(Response::new(HealthListResponse { statuses }))
    }

    /// Sends the status at once, and again when the member is about to stop.
    pub(crate) async fn watch(
        &self,
        _: Call,
        request: HealthCheckRequest,
    ) -> Result<Response<Responses<HealthCheckResponse>>, Status> {
        self.context.check_voter()?;
        let status = if request.service == WHOLE_SERVER { self.status() } else { ServingStatus::ServiceUnknown };
        let mut stopping = self.context.cell.stopping();
        let at_stop = futures::stream::once(async move {
            let _ = stopping.wait_for(|is_stopping| *is_stopping && status == ServingStatus::Serving).await;
            Ok(response(ServingStatus::NotServing))
        });
        let stream = tokio_stream::once(Ok(response(status))).chain(at_stop).chain(tokio_stream::pending());
        Ok(Response::new(Box::pin(stream)))
    }
}
