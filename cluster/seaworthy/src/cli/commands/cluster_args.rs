//! The flags that select the cluster for a command.

use super::Failure;
use crate::cli::args::ServerArgs;
use crate::cli::commands::processes::given;
use crate::cli::commands::up::default_dir;
use crate::cli::console::{kubeconfig_variable, read};
use crate::server::admin::AdminClient;
use clap::Args;
use std::path::Path;

/// The data directory in seaworthy-server.service.
const PACKAGED_DIR: &str = "/var/lib/seaworthy-server";

#[derive(Debug, Default, Args)]
pub struct ClusterArgs {
    /// Data directory of a server or of `up`. [default: /var/lib/seaworthy-server, or the default directory of `server`
    /// or `up`, whichever exists]
    #[arg(long, global = true, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Configuration file of a server, to take the data directory from.
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<String>,
    /// Kubeconfig of an administrator, to use instead of a data directory. [default: $KUBECONFIG]
    #[arg(long, global = true, value_name = "FILE", conflicts_with_all = ["data_dir", "config"])]
    pub kubeconfig: Option<String>,
}

impl ClusterArgs {
    /// Connects to the cluster. The order of precedence is flags, `KUBECONFIG`, default directories.
    pub async fn connect(&self) -> Result<AdminClient, Failure> {
        let variable = kubeconfig_variable().filter(|_| self.data_dir.is_none() && self.config.is_none());
        match (&self.kubeconfig, &variable) {
            (None, Some(paths)) if paths.contains(':') => {
                Err(Failure::Usage("KUBECONFIG names several files; choose one with --kubeconfig".to_owned()))
            }
            (Some(path), _) | (None, Some(path)) => client_from_kubeconfig(path).map_err(Failure::Usage),
            (None, None) => Ok(AdminClient::of_data_dir(&self.data_dir().await?).await?),
        }
    }

    /// Returns the specified data directory, which need not exist, or else the only default one that exists.
    pub async fn data_dir(&self) -> Result<String, Failure> {
        let given = given(self.config.as_deref()).map_err(Failure::Usage)?;
        let mut file = given.source.parse::<ServerArgs>().map_err(Failure::Usage)?;
        if let Some(named) = file.one(self.data_dir.clone(), "data-dir") {
            return Ok(named.value);
        }
        let [data_home, home] = given.homes;
        let of_up = default_dir(data_home, home);
        let of_server = of_up.as_ref().map(|dir| format!("{dir}-server"));
        let defaults = [Some(PACKAGED_DIR.to_owned()), of_server, of_up.filter(|_| self.config.is_none())];
        let mut found = Vec::new();
        for dir in defaults.into_iter().flatten() {
            if rt::fs::metadata(&dir).await.is_ok() {
                found.push(dir);
            }
        }
        match &found[..] {
            [dir] => Ok(dir.clone()),
            [] => Err(Failure::Usage("found no data directory of a server or of `up`; set --data-dir".to_owned())),
            several => Err(Failure::Usage(format!("found {}; choose one with --data-dir", several.join(" and ")))),
        }
    }
}

fn client_from_kubeconfig(path: &str) -> Result<AdminClient, String> {
    let beside = |file: &str| read(&Path::new(path).with_file_name(file).to_string_lossy());
    let config = client::kubeconfig::parse(read(path)?.as_bytes(), &beside);
    config.map(AdminClient::new).map_err(|why| format!("{path} is not a usable kubeconfig: {why}"))
}
