//! SCM's record of the OM's position.

use ozone_proto::epoch::{OmRecord, WitnessOmRequest, WitnessOmResponse};
use ozone_proto::hdds::block::{
    Type, scm_block_location_request::Body as RequestBody,
    scm_block_location_response::Body as ResponseBody,
};

use crate::support::datanode::heartbeat_until;
use crate::support::om::FakeOm;
use crate::support::server::{config, start};
use crate::support::setup::single_datanode;

async fn witness(om: &FakeOm, request: WitnessOmRequest) -> Option<WitnessOmResponse> {
    let body = RequestBody::WitnessOmRequest(request);
    match om.call(Type::WitnessOm, body).await.body? {
        ResponseBody::WitnessOmResponse(response) => Some(response),
        _ => None,
    }
}

fn report_after(found: &WitnessOmResponse) -> WitnessOmRequest {
    WitnessOmRequest {
        record: Some(OmRecord::default()),
        expected: None,
        scm_epoch: found.scm_epoch,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_from_before_an_epoch_does_not_hide_it_from_the_om() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&config(dir.path())).await;
    let (om, _) = single_datanode(&server).await;
    let before = witness(&om, WitnessOmRequest::default()).await.unwrap();
    assert!(!before.outdated);
    server.shutdown().await;

    ozone_scm::request_epoch(&config(dir.path()), "SCM was restored").unwrap();
    let server = start(&config(dir.path())).await;
    let om = FakeOm::connect(&server).await;
    let read = || async {
        let found = witness(&om, WitnessOmRequest::default()).await;
        found.filter(|found| found.outdated)
    };
    let after = heartbeat_until("the epoch", &mut [], read).await;

    assert_eq!(witness(&om, report_after(&before)).await, None);
    assert!(read().await.is_some());
    assert!(!witness(&om, report_after(&after)).await.unwrap().outdated);
    server.shutdown().await;
}
