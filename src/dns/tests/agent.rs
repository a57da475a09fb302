//! An agent for the tests of the DNS replies.

use super::*;

/// The agent `me` with a DNS server.
pub(super) struct Agent {
    pub(super) me: TestMember,
    pub(super) responder: Responder,
    pub(super) elections: Vec<ElectionStatus>,
    incarnation: u32,
    rng: Rng,
}

impl Agent {
    pub(super) fn configured(domain: &str, has_seeds: bool) -> Agent {
        let mut me = TestMember::alone();
        me.members.enable_change_log();
        let responder = Responder::new(ZoneConfig {
            domain: domain.parse().unwrap(),
            ttl: 7,
            own_name: name("me"),
            has_seeds,
            services: vec!["own".into()],
        });
        Agent { me, responder, elections: Vec::new(), incarnation: 0, rng: Rng::with_seed(1) }
    }

    /// Creates an agent that knows these members. Each has a name, an address and tags, separated by spaces.
    pub(super) fn with(members: &[&str]) -> Agent {
        let mut agent = Agent::configured("serf", true);
        members.iter().for_each(|member| agent.announce(member));
        agent
    }

    /// Creates an agent that knows this many members with the service `web`.
    pub(super) fn with_many(count: u32) -> Agent {
        let mut agent = Agent::with(&[]);
        for number in 0..count {
            let ip = Ipv4Addr::from(0x0a00_0001 + number);
            let message = agent.alive(&format!("web-{number:04} {ip} web=passing port=80"));
            // Call the table directly, to avoid the slow invariant check after each member.
            agent.me.members.handle_alive(&message, agent.me.now, &mut Default::default());
        }
        agent
    }

    pub(super) fn alive(&mut self, member: &str) -> Alive {
        let words: Vec<&str> = member.split(' ').collect();
        self.incarnation += 1;
        let addr = (words[1].parse::<IpAddr>().unwrap(), 7946).into();
        let meta = Tags::from_pairs(&words[2..]).unwrap().encode().unwrap();
        Alive { addr, meta, ..alive(words[0], self.incarnation) }
    }

    pub(super) fn announce(&mut self, member: &str) {
        let message = self.alive(member);
        self.me.receive_message(message.into());
    }

    pub(super) fn set_own_tags(&mut self, tags: &[&str]) {
        let tags = Tags::from_pairs(tags).unwrap();
        self.me.apply_rule(|members, now, effects| members.set_tags(tags, now, effects)).unwrap();
    }

    pub(super) fn fail(&mut self, member: &str) {
        self.me.dead(member, self.me.incarnation(member), "me");
    }

    pub(super) fn leave(&mut self, member: &str) {
        self.me.dead(member, self.me.incarnation(member), member);
    }

    pub(super) fn send_query(&mut self, message: &[u8], transport: Transport) -> Option<Vec<u8>> {
        self.responder.apply_changes(self.me.members.take_changes());
        self.responder
            .handle_query(message, transport, &|| self.elections.clone(), &mut self.rng, &mut Vec::new())
            .map(<[u8]>::to_vec)
    }

    pub(super) fn udp(&mut self, message: &[u8]) -> Vec<u8> {
        self.send_query(message, Transport::Udp).unwrap()
    }

    /// Sends a query and returns the sorted answers. If there are no answers, returns the response code and the
    /// authority section.
    pub(super) fn ask(&mut self, name: &str, record_type: u16) -> String {
        let reply = self.send_query(&query(name, record_type), Transport::Tcp).unwrap();
        let mut found = answers(&reply);
        found.sort();
        let code = match reply[3] & 0xf {
            0 if !found.is_empty() => return found.join(" "),
            code => ["empty", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED"][usize::from(code)],
        };
        assert_eq!(found, [""; 0]);
        let authority = Packet::parse(&reply).unwrap().name_servers;
        authority.iter().fold(code.to_string(), |text, record| format!("{text}, {}", data(record)))
    }

    #[track_caller]
    pub(super) fn check(&mut self, rows: &[(&str, u16, &str)]) {
        for (name, record_type, expected) in rows {
            assert_eq!(self.ask(name, *record_type), *expected, "{name}, type {record_type}");
        }
    }
}
