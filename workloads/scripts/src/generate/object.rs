//! The generator's estimate of an object in the cluster, used to predict whether the server accepts a change.

use super::fields::strategic_diff;
use crate::kinds::Kind;
use api::patch::PatchKind;
use api::schema::{self, Type};
use serde_json::{Value, json};

/// Replaces `$story`, which is not a valid name, while objects are validated.
const STORY: &str = "story0";

/// An object that a script can act on.
#[derive(Clone)]
pub struct Object {
    pub kind: &'static Kind,
    /// A name or a pattern.
    pub name: String,
    /// If a controller creates this object, the index of the object that it is created for.
    pub maker: Option<usize>,
    /// The index of the owner that the script gave it last.
    pub owner: Option<usize>,
    /// The body of its `create` action, in the short form.
    pub short: Value,
    /// Its state with defaults, or null if that is unknown.
    pub stored: Value,
    /// Its state before the last edit.
    pub previous: Value,
    pub exists: bool,
}

impl Object {
    /// Returns the object that `create` builds from a body.
    pub fn new(kind: &'static Kind, name: &str, short: Value) -> Self {
        let (stored, previous) = (Value::Null, Value::Null);
        let object =
            Self { kind, name: name.to_owned(), maker: None, owner: None, short, stored, previous, exists: true };
        Self { stored: object.written(&object.manifest(&object.short), None).unwrap_or_default(), ..object }
    }

    /// Returns `None` for a custom kind, which has no schema to guide edits.
    fn resource(&self) -> Option<&'static api::Resource> {
        let group = self.kind.resource().0.rsplit_once('/').unwrap_or_default().0;
        api::resource::find(group, &self.kind.name).map(|it| &**it)
    }

    pub(crate) fn ty(&self) -> &'static Type {
        schema::find_or_custom(self.resource().map_or("", |it| &it.type_name))
    }

    fn manifest(&self, short: &Value) -> Value {
        let name = self.kind.full_name("$story", &self.name);
        replaced(&self.kind.manifest(&name, short), "$name", &name)
    }

    /// Returns this object as if it had been created with the state `new`, or `None` if that is invalid or changes
    /// nothing.
    pub fn created_as(&self, new: &Value) -> Option<Self> {
        let manifest = self.patched(self.manifest(&self.short), new)?;
        let usual = self.manifest(&Value::Null);
        let short = api::patch::diff(&shortened(self.kind, usual), &shortened(self.kind, manifest));
        Some(Self::new(self.kind, &self.name, short)).filter(|it| !it.stored.is_null() && it.stored != self.stored)
    }

    /// Changes the state to `new` and returns the body of the `patch` action, or `None` if that is invalid or changes
    /// nothing.
    pub fn edit(&mut self, new: &Value) -> Option<Value> {
        let written = self.written(&self.patched(self.stored.clone(), new)?, Some(&self.stored))?;
        (written != self.stored).then(|| {
            let patch = self.patch_to(new);
            self.previous = std::mem::replace(&mut self.stored, written);
            patch
        })
    }

    /// Returns the body of a `patch` action to the state `new` if validation refuses it. Another server may accept it.
    pub fn refused_edit(&self, new: &Value) -> Option<Value> {
        let patched = self.patched(self.stored.clone(), new).filter(|it| self.stays_on_own_nodes(it))?;
        self.written(&patched, Some(&self.stored)).is_none().then(|| self.patch_to(new))
    }

    fn patch_to(&self, new: &Value) -> Value {
        let mut patch = strategic_diff(self.ty(), &self.stored, new);
        // Admission adds these tolerations to every pod, and a patch must not remove them.
        if let Some(Value::Array(tolerations)) = patch.pointer_mut("/spec/tolerations") {
            tolerations.extend(
                ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"].map(
                    |key| json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}),
                ),
            );
        }
        shortened(self.kind, patch)
    }

    fn patched(&self, base: Value, new: &Value) -> Option<Value> {
        let patch = strategic_diff(self.ty(), &self.stored, new);
        api::patch::apply(PatchKind::Strategic, self.ty(), base, patch, usize::MAX).ok()
    }

    /// Returns the object that a write would store, or `None` if it is invalid or lets pods run on other scripts'
    /// nodes.
    fn written(&self, new: &Value, old: Option<&Value>) -> Option<Value> {
        let decoded = |object| {
            let mut object = replaced(object, "$story", STORY);
            let namespace = (!self.kind.global).then_some(STORY);
            api::patch::merge(&mut object, json!({"metadata": {"namespace": namespace, "uid": "u"}, "status": null}));
            Some(schema::decode(self.ty(), object).ok()?.value)
        };
        let written = match old {
            None => api::kinds::prepare_create(self.resource()?, decoded(new)?),
            Some(old) => api::kinds::prepare_update(self.resource()?, decoded(new)?, &decoded(old)?, None),
        };
        let mut written = replaced(&written.ok()?, STORY, "$story");
        api::patch::merge(&mut written, json!({"metadata": {"generation": null}, "status": null}));
        self.stays_on_own_nodes(&written).then_some(written)
    }

    fn stays_on_own_nodes(&self, object: &Value) -> bool {
        let pod = self.kind.pod.as_ref().map(|path| path.split('.').fold(object, |value, key| &value[key]));
        pod.is_none_or(|pod| pod["nodeSelector"]["story"].is_string())
    }
}

fn replaced(value: &Value, from: &str, to: &str) -> Value {
    match value {
        Value::String(text) => text.replace(from, to).into(),
        Value::Array(items) => items.iter().map(|it| replaced(it, from, to)).collect(),
        Value::Object(map) => map.iter().map(|(key, it)| (key, replaced(it, from, to))).collect(),
        other => other.clone(),
    }
}

/// Converts an object or a patch to the short form.
fn shortened(kind: &Kind, mut whole: Value) -> Value {
    let mut parts = Vec::new();
    if let Some(mut pod) = kind.pod.as_ref().and_then(|path| take(&mut whole, path)) {
        if pod["containers"][0]["name"] == "main" && pod["containers"][1].is_null() {
            let mut container = take(&mut pod, "containers").unwrap_or_default()[0].take();
            take(&mut container, "name");
            parts.extend(take(&mut container, "image").map(|image| ("image", image)));
            parts.push(("container", container));
        }
        parts.push(("pod", pod));
    }
    let spec = take(&mut whole, "spec").unwrap_or_else(|| json!({}));
    crate::kinds::merge(&mut whole, &spec);
    crate::kinds::merge(&mut whole, &parts.into_iter().filter(|(_, it)| *it != json!({})).collect());
    whole
}

/// Removes the value at a dotted path, and any maps that become empty.
fn take(value: &mut Value, path: &str) -> Option<Value> {
    let map = value.as_object_mut()?;
    let Some((key, rest)) = path.split_once('.') else { return map.remove(path) };
    let taken = take(map.get_mut(key)?, rest);
    map.retain(|name, inner| name != key || *inner != json!({}));
    taken
}
