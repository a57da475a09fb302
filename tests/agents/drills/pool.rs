//! Balancers whose event handlers keep a pool while web servers come and go. After each operation, when no script runs
//! any more, each pool has to equal the servers that are alive. `simulation/pool_law` tries many more schedules.

use crate::harness::virtual_host::examples;
use crate::harness::{
    Agent, AgentSpec, Network, Scratch, Signal, check_alive_at, serf, soon, wait_until, within,
};
use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

/// Time without a script after which no further event is expected. It is longer than a burst of events can last.
const QUIET_TIME: Duration = Duration::from_secs(4);

/// Scripts that add and remove one member, as in public configurations. They edit a common file without a lock.
const ADD: &str = r#"echo "server $name $address:80" >> pool"#;
const REMOVE_NAME: &str = r#"sed -i "/ $name /d" pool"#;
const REMOVE_ADDRESS: &str = r#"sed -i "/ $address:/d" pool"#;

struct Balancer {
    agent: Agent,
    files: Scratch,
}

impl Balancer {
    /// Starts a balancer. Each handler is a filter and a script, which runs in the folder of the pool.
    fn start(spec: AgentSpec, files: Scratch, handlers: &[(&str, String)]) -> Balancer {
        let folder = files.path().display();
        files.file("pool", "");
        let mut spec = spec.flag(format!("-snapshot={folder}/snapshot")).flag("-rejoin");
        for (filter, script) in handlers {
            spec =
                spec.flag(format!("-event-handler={filter}=cd {folder}; : > busy.$$; {script}; rm busy.$$"));
        }
        Balancer { agent: spec.start(), files }
    }

    /// Starts a balancer with a quick script for joins, and one for departures that reloads after each member.
    fn with_two_scripts(spec: AgentSpec, remove: &str) -> Balancer {
        let for_each = |step: &str| {
            format!(r#"while read -r name address role _; do [ "$role" != web ] || {{ {step}; }}; done"#)
        };
        // A restarted agent reports the joins of all members again.
        let handlers = [
            ("member-join", for_each(&format!("{remove}; {ADD}"))),
            ("member-leave,member-failed", for_each(&format!("{remove}; sleep 1"))),
        ];
        Balancer::start(spec, Scratch::new("balancer"), &handlers)
    }

    fn with_recipe(spec: AgentSpec, rpc_addr: &str) -> Balancer {
        let [script, config] = examples("events", "Keep the pool of a load balancer").try_into().unwrap();
        let config: serde_json::Value = serde_json::from_str(&config).unwrap();
        let (filter, command) = config["event_handlers"][0].as_str().unwrap().split_once('=').unwrap();
        let files = Scratch::new("balancer");
        let script = files.file("pool.sh", &script.replace("/var/lib/serf", files.path().to_str().unwrap()));
        let path = format!("{}:/usr/bin:/bin", serf().parent().unwrap().display());
        let spec = spec.env("PATH", &path).env("SERF_RPC_ADDR", rpc_addr);
        Balancer::start(spec, files, &[(filter, command.replace("/etc/serf/pool.sh", &script))])
    }

    /// Succeeds if no script has run for [`QUIET_TIME`]. Each script changes the folder when it starts and ends.
    fn check_quiet(&self) -> Result<(), String> {
        let mut names = fs::read_dir(self.files.path()).unwrap().map(|entry| entry.unwrap().file_name());
        let is_busy = names.any(|name| name.to_string_lossy().starts_with("busy."));
        let idle_time =
            self.files.path().metadata().unwrap().modified().unwrap().elapsed().unwrap_or_default();
        if is_busy || idle_time < QUIET_TIME {
            Err(format!("{} runs scripts", self.agent.name()))
        } else {
            Ok(())
        }
    }
}

struct Site {
    network: Network,
    seed: Agent,
    balancers: Vec<Balancer>,
    servers: Vec<Agent>,
}

impl Site {
    fn start_servers(&mut self, servers: &[(&str, u8)]) {
        let specs = servers.iter().map(|(name, host)| self.network.agent(name, *host));
        self.servers.extend(specs.map(|spec| spec.tag("role", "web").join(self.seed.gossip()).start()));
    }

    fn stop_servers(&mut self) {
        self.servers.iter_mut().for_each(|server| server.signal(Signal::Interrupt));
        for mut server in self.servers.drain(..) {
            server.wait_exit(soon());
        }
    }

    #[track_caller]
    fn assert_pools(&self, operation: &str) {
        let line = |server: &Agent| format!("server {} {}:80", server.name(), server.gossip().ip());
        let expected: BTreeSet<String> = self.servers.iter().map(line).collect();
        for Balancer { agent, files } in &self.balancers {
            wait_until(within(60), "the balancer lists the servers", || {
                let is_listed = |it: &Agent| check_alive_at(&[agent], it.name(), &it.gossip().to_string());
                self.servers.iter().try_for_each(is_listed)
            });
            // The quiet time begins now, because the latest events may not have reached their handlers yet.
            files.file(operation, "");
        }
        for balancer in &self.balancers {
            wait_until(within(90), &format!("the pool is right after the {operation}"), || {
                balancer.check_quiet()?;
                let pool = fs::read_to_string(balancer.files.path().join("pool")).unwrap();
                let is_right = pool.lines().map(String::from).collect::<BTreeSet<_>>() == expected;
                if is_right { Ok(()) } else { Err(format!("{} has:\n{pool}", balancer.agent.name())) }
            });
        }
    }
}

#[test]
fn pools_equal_the_alive_servers_after_each_operation() {
    let network = Network::claim();
    let seed = network.agent("seed", 1).start();
    let spec = |name, host| network.agent(name, host).join(seed.gossip());
    let balancers = vec![
        Balancer::with_two_scripts(spec("by-name", 2), REMOVE_NAME),
        Balancer::with_two_scripts(spec("by-address", 3), REMOVE_ADDRESS),
        Balancer::with_recipe(spec("recipe", 4), &network.rpc(4).to_string()),
    ];
    let mut site = Site { network, seed, balancers, servers: Vec::new() };
    for (operation, servers) in [
        ("start", [("x", 11), ("y", 12), ("z", 13)]),
        ("restart", [("x", 11), ("y", 12), ("z", 13)]),
        ("move", [("x", 14), ("y", 15), ("z", 16)]),
        ("renaming", [("p", 14), ("q", 15), ("r", 16)]),
    ] {
        site.stop_servers();
        site.start_servers(&servers);
        site.assert_pools(operation);
    }

    // The new member joins before the failure of the old one is detected.
    site.servers.remove(0).kill();
    site.start_servers(&[("heir", 14)]);
    site.assert_pools("replacement");

    site.servers.pop().unwrap().kill();
    site.assert_pools("crash");

    site.balancers.iter_mut().for_each(|balancer| balancer.agent.stop(Signal::Terminate));
    site.stop_servers();
    site.start_servers(&[("a", 14), ("q", 17)]);
    wait_until(within(60), "the seed lists the server that has moved", || {
        check_alive_at(&[&site.seed], "q", &site.network.gossip(17).to_string())
    });
    site.balancers.iter_mut().for_each(|balancer| balancer.agent = balancer.agent.spec().start());
    site.assert_pools("absence");
}
