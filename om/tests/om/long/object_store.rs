//! The long tests of [`crate::object_store`].

use ozone_om::replica::state::OmState;
use ozone_om::tables;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::*;
use ozone_raft::ApplyBatch;
use ozone_raft::StateMachine;

use crate::object_store::{Model, Random, UNUSUAL_KEYS};
use crate::support::Om;

#[test]
fn random_histories_match_a_map_and_replay_to_the_same_rows() {
    for seed in 1..6 {
        let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut model = Model::new(one.path());
        let mut random = Random(seed * 7919);
        for step in 0..400 {
            let (a, b) = (random.key(), random.key());
            match random.below(6) {
                0 | 1 => model.put(a),
                2 => model.remove(a),
                3 => model.rename(a, b),
                4 if a != b => model.copy(a, b),
                _ => model.om.purge(),
            }
            if step % 20 == 0 {
                model.check();
            }
        }
        model.check();
        let state = model.om.dump();
        let replayed = OmState::open(two.path(), 4).unwrap();
        let position = model.om.log.len().to_be_bytes();
        let batch = ApplyBatch {
            commands: &model.om.log,
            position: &position,
        };
        replayed.apply(batch).unwrap();
        let replayed = Om {
            state: replayed,
            log: Vec::new(),
            default_replication: None,
            layout: None,
            has_caller: false,
        };
        for (table, rows) in replayed.dump() {
            // The stored Raft position depends on the batching.
            assert!(
                table == "transactionInfoTable" || rows == state[table],
                "{table}"
            );
        }
        for key in UNUSUAL_KEYS {
            if model.keys.contains_key(*key) {
                model.remove(key);
            }
        }
        model.om.purge();
        model.check();
        assert_eq!(model.om.rows(tables::BLOCK_REF), 0);
        assert_eq!(model.om.rows(tables::LOCATION), 1, "only the bucket");
        let delete = DeleteBucketRequest {
            volume_name: "vol".into(),
            bucket_name: "bucket".into(),
        };
        let response = model.om.call(Body::DeleteBucketRequest(delete));
        assert_eq!(response.status(), Status::Ok);
    }
}
