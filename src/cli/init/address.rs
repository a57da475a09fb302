//! Chooses which of this host's IP addresses the agent binds to. This module does no I/O.

use crate::agent::InterfaceAddr;
use crate::config::AgentConfig;
use crate::model::{Network, Problem};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

/// Length of the network prefix, in bits, that a temporary IPv6 address shares with its permanent address.
const TEMPORARY_PREFIX_LEN: u8 = 64;

/// Network route from this host to the seeds of the join token.
#[derive(Clone, Copy)]
pub(super) enum Route {
    /// There is no token, so this is the first host.
    NoSeeds,
    /// Connections to the seeds would come from this address.
    From(IpAddr),
    /// This host has no route to any seed. The field is the address of the first seed.
    Missing(SocketAddr),
}

pub(super) struct HostNetwork {
    /// Addresses at which other hosts can reach this host, or the error from reading them. The error is reported only
    /// if an address must be chosen from the list.
    ///
    /// The list includes temporary IPv6 addresses. Never write those to the configuration, because they expire.
    pub(super) addresses: Result<Vec<InterfaceAddr>, Problem>,
    pub(super) route: Route,
}

/// Reason why no address can be chosen.
#[derive(thiserror::Error, Debug)]
#[cfg_attr(test, derive(PartialEq))]
pub(super) enum AddressError {
    #[error("This host has no route to {0}.")]
    NoRoute(SocketAddr),
    #[error("Error reading the addresses of this host: {0}")]
    Unknown(Problem),
    #[error("This host has no network address. Configure one, or pass -bind.")]
    NoAddress,
    #[error("The address {0} is temporary, and will expire. Give this host a lasting one, or pass -bind.")]
    OnlyTemporary(IpAddr),
    #[error("This host has several addresses. Choose the one that the other hosts reach:{0}")]
    Several(Choices),
    #[error("{0} is not an address of this host that others can reach. Pass the right one with -bind.")]
    Unreachable(SocketAddr),
}

/// Addresses among which the user has to choose.
#[derive(Debug)]
#[cfg_attr(test, derive(PartialEq))]
pub(super) struct Choices {
    /// Command that the user has to repeat with `-bind`.
    pub(super) command: &'static str,
    pub(super) addresses: Vec<InterfaceAddr>,
}

impl fmt::Display for Choices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for InterfaceAddr { ip, interface, .. } in &self.addresses {
            write!(f, "\n    {} -bind={ip}    ({interface})", self.command)?;
        }
        Ok(())
    }
}

impl HostNetwork {
    pub(super) fn has_address(&self, ip: IpAddr) -> bool {
        self.addresses.iter().flatten().any(|address| address.ip == ip)
    }

    /// Returns the address to bind to. In order of precedence: the `-bind` flag (`given`), the configured address, or
    /// an address chosen from this host's interfaces.
    pub(super) fn choose_bind(
        &self,
        config: &AgentConfig,
        given: Option<SocketAddr>,
    ) -> Result<SocketAddr, AddressError> {
        let stated = given.or(Some(config.bind).filter(|bind| !is_unset(*bind)));
        let bind = match stated {
            Some(bind) if !self.has_address(bind.ip()) => return Err(AddressError::Unreachable(bind)),
            Some(bind) => bind,
            // Keep a wildcard `bind` if `advertise` is set, because `advertise` tells other members where to connect.
            None if config.bind.ip().is_unspecified() && config.advertise.is_some() => return Ok(config.bind),
            None => SocketAddr::new(self.choose_ip(config.interface.as_deref())?, config.bind.port()),
        };
        // Reject port 0, because the agent would get a different port on every start.
        if bind.port() == 0 { Err(AddressError::Unreachable(bind)) } else { Ok(bind) }
    }

    /// Chooses the IP address to bind to. By default, this is the local address from which the kernel would connect to
    /// the seeds. If there are no seeds, or if `interface` is given, picks the only suitable address of the host or
    /// interface, and fails if there are several.
    fn choose_ip(&self, interface: Option<&str>) -> Result<IpAddr, AddressError> {
        let command = match self.route {
            Route::From(ip) if interface.is_none() => return self.replace_if_temporary(ip),
            Route::Missing(seed) if interface.is_none() => return Err(AddressError::NoRoute(seed)),
            Route::From(_) | Route::Missing(_) => "serf init -join",
            Route::NoSeeds => "serf init",
        };
        let mut addresses = self.addresses.clone().map_err(AddressError::Unknown)?;
        addresses.retain(|address| interface.is_none_or(|name| name == address.interface));
        if let Some(first) = addresses.first()
            && addresses.iter().all(|address| address.is_temporary)
        {
            return Err(AddressError::OnlyTemporary(first.ip));
        }
        addresses.retain(|address| !address.is_temporary);
        if addresses.iter().any(|address| address.ip.is_ipv4()) {
            addresses.retain(|address| address.ip.is_ipv4());
        }
        match &addresses[..] {
            [] => Err(AddressError::NoAddress),
            [only] => Ok(only.ip),
            _ => Err(AddressError::Several(Choices { command, addresses })),
        }
    }

    /// Replaces a temporary IPv6 address (privacy extension) with the permanent address in the same network. Returns
    /// any other address unchanged. The kernel picks temporary addresses for outgoing connections, but they expire, so
    /// the agent must not bind to one.
    fn replace_if_temporary(&self, ip: IpAddr) -> Result<IpAddr, AddressError> {
        let addresses = || self.addresses.iter().flatten();
        let Some(temporary) = addresses().find(|address| address.ip == ip && address.is_temporary) else {
            return Ok(ip);
        };
        let network = Network { ip, prefix_len: TEMPORARY_PREFIX_LEN };
        let lasting = addresses().find(|address| {
            !address.is_temporary && address.interface == temporary.interface && network.contains(address.ip)
        });
        lasting.map(|address| address.ip).ok_or(AddressError::OnlyTemporary(ip))
    }
}

/// Returns whether `bind` is a loopback or wildcard address, rather than a specific address that other hosts can reach.
pub(super) fn is_unset(bind: SocketAddr) -> bool {
    bind.ip().is_loopback() || bind.ip().is_unspecified()
}

/// Returns the setting `advertise`, unless its IP address is a wildcard.
pub(super) fn advertised_address(config: &AgentConfig) -> Option<SocketAddr> {
    config.advertise.filter(|addr| !addr.ip().is_unspecified())
}

/// Returns the address under which other members list an agent with this configuration.
pub(super) fn announced_address(config: &AgentConfig) -> SocketAddr {
    advertised_address(config).unwrap_or(config.bind)
}

/// Returns whether `addr` may belong to a different host, that is, whether it is neither `own_addr` nor a loopback
/// address.
pub(super) fn is_other_host(addr: SocketAddr, own_addr: SocketAddr) -> bool {
    addr != own_addr && !addr.ip().is_loopback()
}
