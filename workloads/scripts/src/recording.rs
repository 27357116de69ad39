//! Recordings: the summaries that real Kubernetes produced for a script. This module stores and replays them.

use crate::exceptions::ends_replay;
use crate::{Difference, Error, Model, Player, QUIET, Script, Summary};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use zlib_rs::{DeflateConfig, InflateConfig, compress_bound, compress_slice, decompress_slice};

/// Maximum size of an unpacked recording. A typical one has 100 kB.
const MAX_BYTES: usize = 64 << 20;

/// A script, truncated to the steps on which two runs on Kubernetes agreed, with the result of each step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Recording {
    /// The script.
    pub script: Script,
    /// For each step from 0, the objects that changed. A title without facts means a deleted object.
    pub(crate) changes: Vec<Summary>,
    /// The objects that `restore` creates, so that Seaworthy takes over objects that Kubernetes wrote.
    pub(crate) backup: Vec<Value>,
    /// The events of both runs, if events are compared.
    pub(crate) events: Option<[BTreeSet<(String, String)>; 2]>,
}

impl Recording {
    /// Runs the script with a new [`Player`] on a [`StandIn`](crate::StandIn). Returns the first difference in each
    /// field.
    ///
    /// # Errors
    /// Returns the runner's errors.
    pub async fn replay(&self, player: &Player) -> Result<Vec<Difference>, Error> {
        let (model, mut expected) = (Model::Kubernetes(&self.script.name), Summary::default());
        let (mut differences, mut fields) = (Vec::new(), BTreeSet::new());
        player.add_foreign_node().await?;
        player.set_up(&self.script).await?;
        for (number, changes) in self.changes.iter().enumerate() {
            if let Some(step) = number.checked_sub(1).and_then(|index| self.script.steps.get(index)) {
                player.with_view(|view| view.backup.clone_from(&self.backup));
                player.act(number, step).await?;
            }
            player.rest(QUIET).await?;
            expected.objects.extend(changes.objects.clone());
            let mut found = player.summary();
            if let Some([first, second]) = self.events.as_ref().filter(|_| number == self.script.steps.len()) {
                let ours = &player.with_view(|view| view.events.clone()) - &(first ^ second);
                (first & second).iter().for_each(|(field, value)| expected.add("Event", field, value));
                ours.iter().for_each(|(field, value)| found.add("Event", field, value));
            }
            let mut new = expected.differences(&found, model);
            if new.iter().any(|it| ends_replay(it, &expected)) {
                break;
            }
            new.retain(|it| fields.insert((it.object.clone(), it.field.clone())));
            differences.append(&mut new);
        }
        Ok(differences)
    }

    /// Returns the compressed recording. A file is a concatenation of these.
    pub fn pack(&self) -> Vec<u8> {
        let json = json!(self).to_string();
        let mut buffer = vec![0; compress_bound(json.len())];
        let (bytes, _) = compress_slice(&mut buffer, json.as_bytes(), DeflateConfig::best_compression());
        let packed = Packed { name: &self.script.name, size: json.len(), bytes };
        postcard::to_vec(&packed).expect("strings and bytes can be encoded")
    }
}

/// A compressed [`Recording`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Packed<'a> {
    /// The name of the script.
    pub name: &'a str,
    size: usize,
    bytes: &'a [u8],
}

impl<'a> Packed<'a> {
    /// Returns the recordings that are built into the program: handwritten scripts first, then generated ones.
    pub fn built_in() -> Vec<Packed<'static>> {
        static FILES: [&[u8]; 2] =
            [include_bytes!("../recordings/stories.bin"), include_bytes!("../recordings/generated.bin")];
        FILES.iter().flat_map(|file| Packed::split(file).expect("a test reads the recordings")).collect()
    }

    /// Lists the recordings of a file.
    ///
    /// # Errors
    /// Returns `Invalid` if the file is damaged.
    pub fn split(mut file: &'a [u8]) -> Result<Vec<Self>, Error> {
        let mut all = Vec::new();
        while !file.is_empty() {
            let (packed, rest) = postcard::take_from_bytes(file).map_err(|_| damaged("an entry cannot be decoded"))?;
            all.push(packed);
            file = rest;
        }
        Ok(all)
    }

    /// Decompresses the recording.
    ///
    /// # Errors
    /// Returns `Invalid` if it is damaged.
    pub fn unpack(&self) -> Result<Recording, Error> {
        let mut buffer = vec![0; self.size.min(MAX_BYTES)];
        match decompress_slice(&mut buffer, self.bytes, InflateConfig::default()) {
            (json, zlib_rs::ReturnCode::Ok) => serde_json::from_slice(json).map_err(damaged),
            (_, code) => Err(damaged(format!("{code:?}"))),
        }
    }
}

pub(crate) fn damaged(error: impl std::fmt::Display) -> Error {
    Error::Invalid(format!("the recording is damaged ({error}); make a new one with `cargo compare`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_story_is_recorded_in_full() {
        let recordings = Packed::built_in();
        assert!(recordings.iter().map(|it| it.bytes.len()).sum::<usize>() < 2_000_000);
        for story in crate::stories() {
            let recorded = recordings.iter().find(|it| it.name == story.name).map(|it| it.unpack().unwrap().script);
            assert_eq!(
                recorded,
                Some(story),
                "run `cargo compare stories`; see docs/contributing/comparing-with-kubernetes.md"
            );
        }
    }
}
