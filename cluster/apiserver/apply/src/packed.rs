//! The stored form of FieldsV1: its JSON text, with control characters in place of frequent substrings.
//!
//! JSON text has no control characters, so any text can be packed, and unpacking is a series of copies. The tables are
//! part of the store's format and never change (`the_packed_form_is_stable`).

use std::sync::LazyLock;

/// Followed by an index into [`NAMES`], these stand for `"f:NAME":{` and for `"f:NAME":{},`.
const OPEN_FIELD: u8 = 0;
const LEAF_FIELD: u8 = 1;

/// Strings that the bytes from [`FIRST_PHRASE`] on encode. Of two with a common prefix, the longer comes first.
const PHRASES: [&[u8]; 8] = [
    br#"".":{},"#,
    br#""k:{\"name\":\""#,
    br#""k:{\"type\":\""#,
    br#""k:{\""#,
    br#""f:"#,
    br#""}":{"#,
    br#"":{},"#,
    br#"":{"#,
];
const FIRST_PHRASE: u8 = 2;

/// The most frequent names of fields, sorted.
#[rustfmt::skip]
const NAMES: [&str; 167] = [
    "acquireTime", "addressType", "addresses", "affinity", "allocatable", "allocatedResources",
    "allowPrivilegeEscalation", "annotations", "apiVersion", "app", "architecture", "args",
    "automountServiceAccountToken", "availableReplicas", "bootID", "capabilities", "capacity", "command", "conditions",
    "configMap", "configMapKeyRef", "containerPort", "containerRuntimeVersion", "containerStatuses", "containers",
    "count", "cpu", "daemonEndpoints", "data", "defaultMode", "dnsPolicy", "drop", "emptyDir", "enableServiceLinks",
    "endpoints", "env", "envFrom", "ephemeral-storage", "eventTime", "exec", "externalTrafficPolicy",
    "failureThreshold", "fieldRef", "finalizers", "firstTimestamp", "fsGroup", "fullyLabeledReplicas", "generateName",
    "holderIdentity", "hostIP", "hostIPs", "hostPath", "hostname", "httpGet", "image", "imagePullPolicy",
    "imagePullSecrets", "images", "initContainerStatuses", "initContainers", "initialDelaySeconds",
    "internalTrafficPolicy", "involvedObject", "items", "kernelVersion", "kubeletEndpoint", "kubeletVersion", "labels",
    "lastHeartbeatTime", "lastProbeTime", "lastTimestamp", "lastTransitionTime", "lastUpdateTime",
    "leaseDurationSeconds", "leaseTransitions", "lifecycle", "limits", "livenessProbe", "machineID", "matchLabels",
    "maxSurge", "maxUnavailable", "memory", "message", "metadata", "mountPath", "name", "nodeInfo", "nodeName",
    "nodeSelector", "observedGeneration", "operatingSystem", "osImage", "ownerReferences", "path", "periodSeconds",
    "persistentVolumeClaim", "phase", "pod-template-hash", "podCIDR", "podCIDRs", "podIP", "podIPs", "pods", "port",
    "ports", "priorityClassName", "progressDeadlineSeconds", "protocol", "qosClass", "readOnly",
    "readOnlyRootFilesystem", "readinessProbe", "readyReplicas", "reason", "renewTime", "replicas",
    "reportingComponent", "reportingInstance", "requests", "resources", "restartPolicy", "revisionHistoryLimit",
    "rollingUpdate", "rules", "runAsGroup", "runAsNonRoot", "runAsUser", "schedulerName", "scheme", "seccompProfile",
    "secret", "secretKeyRef", "secretName", "securityContext", "selector", "serviceAccount", "serviceAccountName",
    "sessionAffinity", "source", "spec", "startTime", "startupProbe", "status", "strategy", "subPath", "subsets",
    "successThreshold", "systemUUID", "taints", "targetPort", "tcpSocket", "template", "terminatingReplicas",
    "terminationGracePeriodSeconds", "terminationMessagePath", "terminationMessagePolicy", "timeoutSeconds",
    "tolerations", "type", "unavailableReplicas", "updatedReplicas", "value", "valueFrom", "volumeMounts", "volumes",
    "workingDir",
];

/// `"f:NAME":{},` and its length for each of [`NAMES`]. The strings are padded, because a fixed-size copy is inlined.
static LEAVES: LazyLock<[([u8; 48], usize); NAMES.len()]> = LazyLock::new(|| {
    NAMES.map(|name| {
        let (text, mut padded) = (format!(r#""f:{name}":{{}},"#), [0; 48]);
        padded[..text.len()].copy_from_slice(text.as_bytes());
        (padded, text.len())
    })
});

/// Returns the packed form of a text.
pub fn pack(mut text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len() / 2);
    while let Some(quote) = text.iter().position(|byte| *byte == b'"') {
        out.extend_from_slice(&text[..quote]);
        text = &text[quote..];
        if let Some((index, rest)) = known_field(text) {
            let after_leaf = rest.strip_prefix(b"},");
            out.extend_from_slice(&[if after_leaf.is_some() { LEAF_FIELD } else { OPEN_FIELD }, index]);
            text = after_leaf.unwrap_or(rest);
        } else {
            let phrase = (FIRST_PHRASE..).zip(PHRASES).find(|(_, phrase)| text.starts_with(phrase));
            let (byte, phrase) = phrase.unwrap_or((b'"', b"\""));
            out.push(byte);
            text = &text[phrase.len()..];
        }
    }
    out.extend_from_slice(text);
    out
}

/// Returns the index of the name and the rest if the text begins with `"f:NAME":{`.
fn known_field(text: &[u8]) -> Option<(u8, &[u8])> {
    let named = text.strip_prefix(br#""f:"#)?;
    let (name, rest) = named.split_at(named.iter().position(|byte| *byte == b'"')?);
    let index = NAMES.binary_search_by(|known| known.as_bytes().cmp(name)).ok()?;
    Some((u8::try_from(index).ok()?, rest.strip_prefix(br#"":{"#)?))
}

/// Appends the unpacked text. Returns `None` if the input is corrupt.
pub fn unpack(mut packed: &[u8], out: &mut Vec<u8>) -> Option<()> {
    while let Some(&byte) = packed.split_off_first() {
        match byte {
            OPEN_FIELD | LEAF_FIELD => {
                let (text, length) = LEAVES.get(usize::from(*packed.split_off_first()?))?;
                let end = out.len() + length - if byte == LEAF_FIELD { 0 } else { "},".len() };
                out.extend_from_slice(text);
                out.truncate(end);
            }
            FIRST_PHRASE..b' ' => out.extend_from_slice(PHRASES.get(usize::from(byte - FIRST_PHRASE))?),
            _ => out.push(byte),
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;
    use proptest::proptest;

    #[test]
    fn the_packed_form_is_stable() {
        let text = br#"{"f:status":{"f:conditions":{".":{},"k:{\"type\":\"Ready\"}":{"f:reason":{},"f:zone":{}}},"f:phase":{}}}"#;
        expect![[r#"{\x00\x8f\x00\x12\x02\x04Ready\\\x07\x01r\x06zone\t}}},\x00a}}}"#]]
            .assert_eq(&pack(text).escape_ascii().to_string());
        assert!(NAMES.is_sorted());
        let tables = NAMES.iter().flat_map(|name| name.bytes()).chain(PHRASES.concat());
        let checksum = tables.fold(0_u32, |sum, byte| sum.wrapping_mul(31).wrapping_add(u32::from(byte)));
        expect!["3136648413"].assert_eq(&checksum.to_string());
    }

    proptest! {
        #[test]
        fn packing_round_trips_any_text(text in r#"("f:|"k:\{|":\{|\},|"\.|\\"|"|spec|name|type|\}|é){0,30}"#) {
            let mut unpacked = Vec::new();
            assert_eq!(unpack(&pack(text.as_bytes()), &mut unpacked), Some(()));
            assert_eq!(unpacked, text.as_bytes());
        }
    }
}
