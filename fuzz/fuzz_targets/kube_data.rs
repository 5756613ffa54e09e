//! Arbitrary bytes as a tenant's key, and as the protobuf of a kind. Nothing panics, and whatever
//! is decoded is a map.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tenure_kube_data::{KeyLayout, KubeObject, ObjectFacts, ServiceAddress, reserve};

fuzz_target!(|bytes: &[u8]| {
    let mut layout = KeyLayout::default();
    layout.learn(bytes);
    layout.name(bytes);
    let mut pod = b"k8s\0\x0a\x09\x0a\x02v1\x12\x03Pod".to_vec();
    prost::encoding::bytes::encode(2, &bytes.to_vec(), &mut pod);
    for value in [bytes, &pod] {
        reserve(value, &[ServiceAddress::NodePort(30_000), ServiceAddress::ClusterIp([10, 0, 0, 1].into())]);
        if let Ok(mut object) = KubeObject::decode(value) {
            ObjectFacts::of(&object);
            object.managers();
            object.mask();
            object.remove_managed_fields();
            assert!(object.json.is_object());
        }
    }
});
