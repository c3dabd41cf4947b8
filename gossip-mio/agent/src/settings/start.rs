//! The choices without which an agent does not start, because no default is safe for everyone: who
//! may join, and where the map is kept.

use gossip_mio::{Config, SpawnError};

use super::{Settings, host};
use crate::base::failure::Failure;
use crate::storage::store;
use crate::storage::unused::UnusedStores;

impl Settings {
    /// Fails unless the operator has chosen between a disk and memory.
    pub(crate) fn check_storage(&self) -> Result<(), Failure> {
        if self.state_dir.is_some() || self.in_memory || self.dev {
            return Ok(());
        }
        let sentence = "without a state directory, the map is lost when all members stop: \
            pass --state DIR to keep it, --in-memory to accept that, or --dev for a trial";
        Err(Failure::Usage(sentence.to_owned()))
    }

    /// Fails if a changed host name would leave this agent's latest store behind. An explicit name
    /// is a choice, because agents may share a state directory.
    pub(crate) fn check_store_name(&self, unused: &UnusedStores) -> Result<(), Failure> {
        let Some(file) = self.store_file()?.filter(|_| self.is_named_after_host) else {
            return Ok(());
        };
        match unused.refusal(self.name()?, &file) {
            Some(sentence) => Err(Failure::Usage(sentence)),
            None => Ok(()),
        }
    }

    /// The errors with which an agent on this host would refuse its state directory. `config` is
    /// the result of checking these settings.
    pub(crate) fn store_refusals(&self, config: &Config) -> Vec<String> {
        let mut settings = self.clone();
        if settings.node.name.is_none() {
            settings.node.name = host::name().ok();
            settings.is_named_after_host = true;
        }
        let (Ok(name), Ok(Some(file))) = (settings.name(), settings.store_file()) else {
            return Vec::new();
        };
        if settings.is_named_after_host
            && let Err(failure) = settings.check_store_name(&UnusedStores::beside(&file))
        {
            return vec![failure.to_string()];
        }
        let mut config = config.clone();
        config.name = name.to_string();
        store::rehearse(&file, &config)
    }

    /// Fails if strangers could join, or if a trial would be reachable from other hosts.
    pub(crate) fn check_exposure(&self, config: &Config) -> Result<(), Failure> {
        if self.dev {
            self.check_loopback(config)?;
        }
        Ok(config.check_protection()?)
    }

    fn check_loopback(&self, config: &Config) -> Result<(), Failure> {
        // Without any protection, only loopback addresses pass.
        let mut bare = Config::new(&config.name, config.bind);
        bare.advertise = config.advertise;
        let exposed = match bare.check_protection() {
            Err(SpawnError::Unprotected { address }) => Some(address),
            _ => self.http.exposed_address(),
        };
        match exposed {
            Some(address) => Err(Failure::Usage(format!(
                "--dev is for loopback only, but other hosts can reach {address}: use 127.0.0.1, or replace --dev with --state DIR and --key-file FILE"
            ))),
            None => Ok(()),
        }
    }
}
