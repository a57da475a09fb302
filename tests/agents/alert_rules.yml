# Tests of scripts/monitoring/alerts.yml, for `promtool test rules`.
rule_files: [../../scripts/monitoring/alerts.yml]
tests:
  - name: a check that fails on all hosts, and costs the election its leader, gives one alert for each of the two
    interval: 1m
    input_series:
      - { series: 'serf_check_state{instance="a",name="web",state="critical"}', values: 0 1x9 }
      - { series: 'serf_check_state{instance="b",name="web",state="warning"}', values: 0 1x9 }
      - { series: 'serf_check_state{instance="b",name="api",state="passing"}', values: 1x10 }
      - { series: 'serf_election_role{instance="a",name="vip",role="active"}', values: 1 0+0x9 }
      - { series: 'serf_election_role{instance="b",name="vip",role="active"}', values: 0+0x10 }
      - { series: 'serf_concerns{instance="a",kind="leader"}', values: 0 1x9 }
      - { series: 'serf_concerns{instance="a",kind="critical-check"}', values: 0 1x9 }
      - { series: 'serf_concerns{instance="b",kind="warning-check"}', values: 0 1x9 }
    promql_expr_test:
      - { expr: 'count(ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [{ value: 2 }] }
    alert_rule_test:
      - alertname: SerfCheckFails
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, name: web }
            exp_annotations:
              summary: "The check 'web' fails on 2 of its hosts."
              description: "`serf status` names them, and `sudo serf info` there shows the output of the check."
      - alertname: SerfNoSingleLeader
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, name: vip }
            exp_annotations:
              summary: "The election 'vip' has 0 leaders."
              description: "Run `serf status` on its voters."

  - name: a service that keeps failing gives an alert, and a short restart gives none
    interval: 13s
    input_series:
      - series: 'serf_check_state{instance="a",name="web",state="critical"}'
        values: 0+0x30 1 1 1 0 1 1 1 0 1 1 1 0 1 1 1 0 1 1 1 0 1 1 1 0
      - { series: 'serf_check_state{instance="a",name="api",state="critical"}', values: 0+0x30 1 1 0+0x22 }
    promql_expr_test:
      - expr: 'count by (name) (ALERTS{alertstate="firing"})'
        eval_time: 11m
        exp_samples: [{ labels: '{name="web"}', value: 1 }]

  - name: a service that needs a minute to start after a boot gives no alert
    interval: 1m
    input_series:
      - { series: 'serf_check_state{instance="a",name="web",state="critical"}', values: 1 0+0x10 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[10m])', eval_time: 10m, exp_samples: [] }

  - name: a leader that is not scraped is not missing
    interval: 1m
    input_series:
      - { series: 'serf_election_role{instance="b",name="vip",role="active"}', values: 0+0x10 }
      - { series: 'serf_concerns{instance="b",kind="leader"}', values: 0+0x10 }
    alert_rule_test:
      - { alertname: SerfNoSingleLeader, eval_time: 10m }

  - name: both hosts of a divided pair lead
    interval: 1m
    input_series:
      - { series: 'serf_election_role{instance="a",name="vip",role="active"}', values: 1x5 }
      - { series: 'serf_election_role{instance="b",name="vip",role="active"}', values: 0 1x4 }
    promql_expr_test:
      - expr: 'count(ALERTS{alertstate="firing",alertname="SerfNoSingleLeader"})'
        eval_time: 2m
        exp_samples: [{ value: 1 }]

  - name: a concern that several hosts see gives one alert, which names one of them
    interval: 1m
    input_series:
      - { series: 'serf_concerns{instance="a",kind="no-spare-voter"}', values: 0+0x10 }
      - { series: 'serf_concerns{instance="b",kind="no-spare-voter"}', values: 2x10 }
      - { series: 'serf_concerns{instance="c",kind="no-spare-voter"}', values: 1x10 }
    alert_rule_test:
      - { alertname: SerfNeedsAttention, eval_time: 4m }
      - alertname: SerfNeedsAttention
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, kind: no-spare-voter }
            exp_annotations:
              summary: "The concern 'no-spare-voter' is reported by 2 of the agents."
              description: "For the next step, run `serf status` on b."

  - name: a maintenance with its handover gives no alert
    interval: 1m
    input_series:
      - { series: 'serf_check_state{instance="a",name="web",state="maintenance"}', values: 0 1x59 }
      - { series: 'serf_election_role{instance="a",name="vip",role="active"}', values: 1 0+0x59 }
      - { series: 'serf_election_role{instance="a",name="vip",role="maintenance"}', values: 0 1x59 }
      - { series: 'serf_election_role{instance="b",name="vip",role="active"}', values: 0 0 1x58 }
      - { series: 'serf_concerns{instance="a",kind="maintenance"}', values: 0 1x59 }
      - { series: 'serf_concerns{instance="b",kind="maintenance"}', values: 0 1x59 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 1h, exp_samples: [] }

  - name: a long rollout gives no alert until it leaves a host drained
    interval: 1m
    input_series:
      - { series: 'serf_check_state{instance="a",name="web",state="drained"}', values: 1x19 0+0x40 }
      - { series: 'serf_check_state{instance="b",name="web",state="drained"}', values: 0+0x19 1x40 }
      - { series: 'serf_concerns{instance="a",kind="drain"}', values: 1x60 }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 49m, exp_samples: [] }
    alert_rule_test:
      - alertname: SerfHostStaysDrained
        eval_time: 50m
        exp_alerts:
          - exp_labels: { severity: warning, instance: b, name: web, state: drained }
            exp_annotations:
              summary: "A rollout has left 'web' on b out of service."
              description: "`serf jobs` shows whether it still runs. After a failure, repair the host first."

  - name: a host that stays shut down gives one alert at once, because the metric has already waited
    interval: 1m
    input_series:
      - { series: 'serf_concerns{instance="a",kind="stopped-member"}', values: 0 1x10 }
      - { series: 'serf_concerns{instance="b",kind="stopped-member"}', values: 0 1x10 }
    promql_expr_test:
      - { expr: 'count(ALERTS{alertstate="firing"})', eval_time: 1m, exp_samples: [{ value: 1 }] }
      - { expr: 'count(ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [{ value: 1 }] }
