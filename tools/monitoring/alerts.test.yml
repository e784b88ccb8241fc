# Tests of alerts.yml, for `promtool test rules`. Each compares all alerts that fire.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: two healthy clusters in one job raise no alert, although their epochs and sizes differ
    interval: 1m
    input_series:
      - {series: 'ringdove_cluster_info{job="ringdove", instance="a1", cluster_id="a"}', values: 1x30}
      - {series: 'ringdove_cluster_info{job="ringdove", instance="b1", cluster_id="b"}', values: 1x30}
      - {series: 'ringdove_ring_epoch{job="ringdove", instance="a1"}', values: 7x30}
      - {series: 'ringdove_ring_epoch{job="ringdove", instance="b1"}', values: 1x30}
      - {series: 'ringdove_failures_tolerated{job="ringdove", instance="a1"}', values: 1x30}
      - {series: 'ringdove_failures_tolerated{job="ringdove", instance="b1"}', values: 0x30}
      - {series: 'ringdove_members{job="ringdove", instance="a1", reachable="up", state="normal"}', values: 3x30}
      - {series: 'ringdove_members{job="ringdove", instance="b1", reachable="up", state="normal"}', values: 1x30}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 30m, exp_samples: []}

  - name: a cluster's problems are reported under its own labels, and hide none of another cluster
    interval: 1m
    input_series:
      - {series: 'ringdove_cluster_info{job="ringdove-a", instance="a1", zone="x", cluster_id="a"}', values: 1x30}
      - {series: 'ringdove_cluster_info{job="ringdove-a", instance="a2", zone="y", cluster_id="a"}', values: 1x30}
      - {series: 'ringdove_ring_epoch{job="ringdove-a", instance="a1", zone="x"}', values: 7x30}
      - {series: 'ringdove_ring_epoch{job="ringdove-a", instance="a2", zone="y"}', values: 6x30}
      - {series: 'ringdove_partitions{job="ringdove-a", instance="a1", zone="x", replicas="too_few"}', values: 4x30}
      - {series: 'ringdove_failures_tolerated{job="ringdove-a", instance="a1", zone="x"}', values: 0x30}
      - {series: 'ringdove_members{job="ringdove-a", instance="a1", zone="x", reachable="up", state="normal"}', values: 2x30}
      - {series: 'ringdove_members{job="ringdove-a", instance="a1", zone="x", reachable="down", state="normal"}', values: 1x30}
      - {series: 'ringdove_hints_pending{job="ringdove-a", instance="a1", zone="x"}', values: 9x30}
      - {series: 'ringdove_member_clock_offset_seconds{job="ringdove-a", instance="a1", zone="x", member="a2", id="2"}', values: -5x30}
      - {series: 'ringdove_member_clock_offset_seconds{job="ringdove-b", instance="b1", member="b2", id="2"}', values: 0.2x30}
      - {series: 'up{job="ringdove-a", instance="a3"}', values: 0x30}
      - {series: 'up{job="node", instance="a3"}', values: 0x30}
      - {series: 'ringdove_members{job="ringdove-b", instance="b1", reachable="down", state="normal"}', values: 0x30}
      - {series: 'ringdove_hints_pending{job="ringdove-b", instance="b1"}', values: 9x30}
    promql_expr_test:
      - expr: count by (alertname, job, cluster_id) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="RingdoveRingsDiffer", job="ringdove-a", cluster_id="a"}', value: 1}
          - {labels: '{alertname="RingdoveUnavailable", job="ringdove-a", cluster_id="a"}', value: 1}
          - {labels: '{alertname="RingdoveNoFailureTolerated", job="ringdove-a", cluster_id="a"}', value: 1}
          - {labels: '{alertname="RingdoveClocksDiffer", job="ringdove-a", cluster_id="a"}', value: 1}
          - {labels: '{alertname="RingdoveNodeDown", job="ringdove-a"}', value: 1}
          - {labels: '{alertname="RingdoveHintsWait", job="ringdove-b"}', value: 1}

  - name: nodes that export no cluster ID are told apart by the label cluster
    interval: 1m
    input_series:
      - {series: 'ringdove_ring_epoch{job="ringdove", cluster="a", instance="n1"}', values: 7x30}
      - {series: 'ringdove_ring_epoch{job="ringdove", cluster="b", instance="n1"}', values: 2x30}
      - {series: 'ringdove_ring_epoch{job="ringdove", cluster="b", instance="n2"}', values: 3x30}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="RingdoveRingsDiffer", cluster="b"}', value: 1}

  - name: an impaired member raises one alert with its cause, however many nodes report it
    interval: 1m
    input_series:
      - {series: 'ringdove_member_problem{job="ringdove", instance="a1", member="a3", code="hung-disk"}', values: 1x30}
      - {series: 'ringdove_member_problem{job="ringdove", instance="a2", member="a3", code="hung-disk"}', values: 1x30}
      - {series: 'ringdove_member_problem{job="ringdove", instance="a1", member="a4", code="stopped"}', values: 1x30}
    promql_expr_test:
      - expr: count by (alertname, member, code) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="RingdoveMemberImpaired", member="a3", code="hung-disk"}', value: 1}

  - name: a member that stays slow raises one alert, however many nodes report it
    interval: 1m
    input_series:
      - {series: 'ringdove_member_slow{job="ringdove", instance="a1", member="a3", id="3"}', values: 1x30}
      - {series: 'ringdove_member_slow{job="ringdove", instance="a2", member="a3", id="3"}', values: 1x30}
      - {series: 'ringdove_member_slow{job="ringdove", instance="a1", member="a2", id="2"}', values: 0x27 1x3}
    promql_expr_test:
      - expr: count by (alertname, member) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="RingdoveMemberSlow", member="a3"}', value: 1}

  - name: each problem of a node raises one alert
    interval: 1m
    input_series:
      - {series: 'ringdove_shards_stalled{instance="fine"}', values: 0x30}
      - {series: 'ringdove_cluster_health{instance="fine", state="healthy"}', values: 1x30}
      - {series: 'ringdove_credential_file_ok{instance="fine", file="secret"}', values: 1x30}
      - {series: 'ringdove_certificate_expiry_timestamp_seconds{instance="fine"}', values: 9000000x30}
      - {series: 'ringdove_notices{instance="fine", code="secret-world-readable", grade="fine"}', values: 1x30}
      - {series: 'ringdove_shards_stalled{instance="shard"}', values: 1x30}
      - {series: 'ringdove_shards_stalled{instance="control"}', values: 0x30}
      - {series: 'ringdove_notices{instance="value", code="unreadable-value", grade="bad"}', values: 1x30}
      - {series: 'ringdove_notices{instance="log", code="log-salvaged", grade="fine"}', values: 1x30}
      - {series: 'ringdove_credential_file_ok{instance="file", file="secret"}', values: 0x30}
      - {series: 'ringdove_notices{instance="file", code="secret-unreadable", grade="bad"}', values: 1x30}
      - {series: 'ringdove_certificate_expiry_timestamp_seconds{instance="soon"}', values: 90000x30}
      - {series: 'ringdove_certificate_expiry_timestamp_seconds{instance="expired"}', values: 60x30}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="RingdoveShardStalled", instance="shard"}', value: 1}
          - {labels: '{alertname="RingdoveControlStalled", instance="control"}', value: 1}
          - {labels: '{alertname="RingdoveNeedsOperator", instance="value"}', value: 1}
          - {labels: '{alertname="RingdoveLogSalvaged", instance="log"}', value: 1}
          - {labels: '{alertname="RingdoveCredentialFileUnusable", instance="file"}', value: 1}
          - {labels: '{alertname="RingdoveCertificateExpiresSoon", instance="soon"}', value: 1}
          - {labels: '{alertname="RingdoveCertificateExpired", instance="expired"}', value: 1}

  - name: a finding that fails doctor --check raises one alert for each cluster, also at a node that is in none
    interval: 1m
    input_series:
      - {series: 'ringdove_cluster_info{job="ringdove", instance="a1", cluster_id="a"}', values: 1x30}
      - {series: 'ringdove_cluster_info{job="ringdove", instance="a2", cluster_id="a"}', values: 1x30}
      - {series: 'ringdove_cluster_info{job="ringdove", instance="b1", cluster_id="b"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="other-cluster", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a2", code="other-cluster", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="b1", code="other-cluster", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="b1", code="few-replicas", grade="bad"}', values: 2x30}
      - {series: 'ringdove_findings{job="ringdove", instance="new", code="no-cluster", grade="bad"}', values: 1x30}
    promql_expr_test:
      - expr: count by (alertname, cluster_id, code) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="RingdoveDoctorFails", cluster_id="a", code="other-cluster"}', value: 1}
          - {labels: '{alertname="RingdoveDoctorFails", cluster_id="b", code="other-cluster"}', value: 1}
          - {labels: '{alertname="RingdoveDoctorFails", cluster_id="b", code="few-replicas"}', value: 1}
          - {labels: '{alertname="RingdoveDoctorFails", code="no-cluster"}', value: 1}

  - name: findings that pass doctor --check, have ended, or last only for a restart raise no alert
    interval: 1m
    input_series:
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="rebalancing", grade="waits"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="no-secret", grade="fine"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="no-quorum", grade="bad"}', values: 0x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="stopped", grade="bad"}', values: _x25 1x5}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30m, exp_samples: []}

  - name: a finding that has a rule of its own raises only that rule's alert
    interval: 1m
    input_series:
      - {series: 'ringdove_cluster_info{job="ringdove", instance="a1", cluster_id="a"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="down", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="stopped", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="read-only", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="clock-differs", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="member-notices", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="hung-disk", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="unreadable-value", grade="bad"}', values: 1x30}
      - {series: 'ringdove_cluster_info{job="ringdove", instance="a2", cluster_id="a"}', values: 1 stale}
      - {series: 'ringdove_cluster_info{job="ringdove", instance="a3", cluster_id="a"}', values: 1x30}
      - {series: 'up{job="ringdove", instance="a2"}', values: 1 0x30}
      - {series: 'ringdove_storage_writable{job="ringdove", instance="a3"}', values: 0x30}
      - {series: 'ringdove_member_clock_offset_seconds{job="ringdove", instance="a1", member="a3", id="3"}', values: 90x30}
      - {series: 'ringdove_member_problem{job="ringdove", instance="a1", member="a4", code="hung-disk"}', values: 1x30}
      - {series: 'ringdove_notices{job="ringdove", instance="a1", code="unreadable-value", grade="bad"}', values: 1x30}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="RingdoveNodeDown"}', value: 1}
          - {labels: '{alertname="RingdoveStorageReadOnly"}', value: 1}
          - {labels: '{alertname="RingdoveClocksDiffer"}', value: 1}
          - {labels: '{alertname="RingdoveMemberImpaired"}', value: 1}
          - {labels: '{alertname="RingdoveNeedsOperator"}', value: 1}

  - name: the alerts of one cluster hide none of another in the same job, whose members have the same names
    interval: 1m
    input_series:
      - {series: 'ringdove_cluster_info{job="ringdove", instance="a1", cluster_id="a"}', values: 1x30}
      - {series: 'ringdove_cluster_info{job="ringdove", instance="a2", cluster_id="a"}', values: 1 stale}
      - {series: 'ringdove_cluster_info{job="ringdove", instance="b1", cluster_id="b"}', values: 1x30}
      - {series: 'up{job="ringdove", instance="a2"}', values: 1 0x30}
      - {series: 'ringdove_storage_writable{job="ringdove", instance="a1"}', values: 0x30}
      - {series: 'ringdove_notices{job="ringdove", instance="a1", code="unreadable-value", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="b1", code="down", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="b1", code="read-only", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="b1", code="member-notices", grade="bad"}', values: 1x30}
      - {series: 'ringdove_member_problem{job="ringdove", instance="a1", member="n4", code="hung-disk"}', values: 1x30}
      - {series: 'ringdove_member_problem{job="ringdove", instance="b1", member="n4", code="hung-disk"}', values: 1x30}
      - {series: 'ringdove_member_slow{job="ringdove", instance="a1", member="n5"}', values: 1x30}
      - {series: 'ringdove_member_slow{job="ringdove", instance="b1", member="n5"}', values: 1x30}
    promql_expr_test:
      - expr: count by (alertname, code) (ALERTS{alertstate="firing", cluster_id="b"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="RingdoveDoctorFails", code="down"}', value: 1}
          - {labels: '{alertname="RingdoveDoctorFails", code="read-only"}', value: 1}
          - {labels: '{alertname="RingdoveDoctorFails", code="member-notices"}', value: 1}
          - {labels: '{alertname="RingdoveMemberImpaired", code="hung-disk"}', value: 1}
          - {labels: '{alertname="RingdoveMemberSlow"}', value: 1}

  - name: such a finding raises an alert if its own rule is silent, as for a member that is not scraped
    interval: 1m
    input_series:
      - {series: 'ringdove_cluster_info{job="ringdove", instance="a1", cluster_id="a"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="down", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="stopped", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="read-only", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="clock-differs", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="member-notices", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="hung-disk", grade="bad"}', values: 1x30}
      - {series: 'ringdove_findings{job="ringdove", instance="a1", code="unreadable-value", grade="bad"}', values: 1x30}
      - {series: 'ringdove_member_problem{job="ringdove", instance="a1", member="a2", code="down"}', values: 1x30}
      - {series: 'up{job="ringdove-b", instance="b1"}', values: 0x30}
    promql_expr_test:
      - expr: count by (alertname, job, code) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="RingdoveDoctorFails", job="ringdove", code="down"}', value: 1}
          - {labels: '{alertname="RingdoveDoctorFails", job="ringdove", code="stopped"}', value: 1}
          - {labels: '{alertname="RingdoveDoctorFails", job="ringdove", code="read-only"}', value: 1}
          - {labels: '{alertname="RingdoveDoctorFails", job="ringdove", code="clock-differs"}', value: 1}
          - {labels: '{alertname="RingdoveDoctorFails", job="ringdove", code="member-notices"}', value: 1}
          - {labels: '{alertname="RingdoveDoctorFails", job="ringdove", code="hung-disk"}', value: 1}
          - {labels: '{alertname="RingdoveDoctorFails", job="ringdove", code="unreadable-value"}', value: 1}
          - {labels: '{alertname="RingdoveNodeDown", job="ringdove-b"}', value: 1}
