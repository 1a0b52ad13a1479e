//! `node/deploy/kubernetes.yaml`, applied as `docs/guides/kubernetes-manifest.md` describes.

use super::control_plane::ControlPlane;
use super::{admin_client, in_namespace, init, kubelet};
use crate::support::network::Network;
use crate::support::picture;

const MANIFEST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/kubernetes.yaml");

#[test]
fn three_pods_form_a_cluster() {
    in_namespace("manifest::three_pods_form_a_cluster", &[], async {
        let network = Network::new(3);
        let mut plane = ControlPlane::start(&network).await;
        let studio = plane.file("studio");
        let hosts = [1, 2, 3].map(|id| format!("peer-{id}.peers"));
        init(&studio, &hosts, &["--tls-directory", &studio]);
        plane.create_secret("atelier", &[format!("--from-file={studio}")]);
        plane.kubectl(&["apply", "--validate=strict", "--filename", MANIFEST]);

        let pods = plane.pods("app=atelier", 3).await;
        kubelet::publish_names(&plane, (1..).zip(hosts));
        for (id, pod) in (1..).zip(&pods) {
            assert_eq!(kubelet::name_of(pod), format!("peer-{id}"));
            kubelet::start(&mut plane, pod, (&network, id));
        }
        for (id, pod) in (1..).zip(&pods) {
            kubelet::await_ready(&plane, pod, id).await;
        }

        let client = admin_client(&studio);
        let accepted = client.submit_request(&picture("a red circle", 1, 2)).await.unwrap();
        let job = client.follow(accepted.job, |_, _| ()).await.unwrap();
        assert_eq!(job.artifacts.len(), 1, "{job:?}");
    });
}
