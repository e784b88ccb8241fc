# Alert rules for Prometheus. Scrape /metrics of every node, in jobs whose names contain `ringdove`: see README.md.
groups:
  - name: ringdove
    rules:
      # Figures of a whole cluster get its ID, so that the alerts never mix two clusters, even within one job.
      - record: instance:ringdove_partitions:unavailable
        expr: |
          max without (replicas) (ringdove_partitions{replicas="too_few"}) * ignoring (cluster_id) group_left (cluster_id) ringdove_cluster_info
          or ignoring (cluster_id) max without (replicas) (ringdove_partitions{replicas="too_few"})
      - record: instance:ringdove_failures_tolerated:with_cluster_id
        expr: |
          ringdove_failures_tolerated * ignoring (cluster_id) group_left (cluster_id) ringdove_cluster_info
          or ignoring (cluster_id) ringdove_failures_tolerated
      - record: instance:ringdove_ring_epoch:with_cluster_id
        expr: |
          ringdove_ring_epoch * ignoring (cluster_id) group_left (cluster_id) ringdove_cluster_info
          or ignoring (cluster_id) ringdove_ring_epoch
      - record: instance:ringdove_member_clock_offset_seconds:largest
        expr: |
          max without (member, id) (abs(ringdove_member_clock_offset_seconds)) * ignoring (cluster_id) group_left (cluster_id) ringdove_cluster_info
          or ignoring (cluster_id) max without (member, id) (abs(ringdove_member_clock_offset_seconds))
      - record: instance:ringdove_findings:bad
        expr: |
          ringdove_findings{grade="bad"} * ignoring (code, grade, cluster_id) group_left (cluster_id) ringdove_cluster_info
          or ignoring (cluster_id) ringdove_findings{grade="bad"}
      - record: instance:ringdove_member_problem:with_cluster_id
        expr: |
          ringdove_member_problem * on (job, cluster, instance) group_left (cluster_id) ringdove_cluster_info
          or ignoring (cluster_id) ringdove_member_problem
      - record: instance:ringdove_member_slow:with_cluster_id
        expr: |
          ringdove_member_slow * on (job, cluster, instance) group_left (cluster_id) ringdove_cluster_info
          or ignoring (cluster_id) ringdove_member_slow

      - alert: RingdoveNodeDown
        expr: up{job=~".*ringdove.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped. `ringdove doctor` on another node says whether it is down; if not, check the token and certificate of the scrape."
      - alert: RingdoveUnavailable
        expr: max by (job, cluster, cluster_id) (instance:ringdove_partitions:unavailable) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have no quorum. Start the members that are down: `ringdove status`."
      - alert: RingdoveNoFailureTolerated
        expr: |
          min by (job, cluster, cluster_id) (
            instance:ringdove_failures_tolerated:with_cluster_id
            and ignoring (cluster_id) sum without (reachable, state) (ringdove_members) >= 3
          ) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "One more failure makes keys of {{ $labels.job }} unavailable at quorum. `ringdove doctor` says why."
      - alert: RingdoveDiskFullSoon
        expr: ringdove_disk_full_seconds < 2 * 24 * 3600
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full in {{ $value | humanizeDuration }}. Add nodes or space."
      - alert: RingdoveStorageReadOnly
        expr: ringdove_storage_writable == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes, because its disk is full or failed: `ringdove doctor`."
      # The other members report it, so this fires even if the member itself cannot be scraped.
      - alert: RingdoveMemberImpaired
        expr: |
          max by (job, cluster, cluster_id, member, code) (
            instance:ringdove_member_problem:with_cluster_id{code=~"(slow|hung|failing)-disk|stalled.*|link-down|broken-link|no-data-connection"}
          ) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.job }} runs, but cannot do its work: {{ $labels.code }}. `ringdove doctor` names the remedy."
      - alert: RingdoveMemberSlow
        expr: max by (job, cluster, cluster_id, member) (instance:ringdove_member_slow:with_cluster_id) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.job }} is slow, and has yielded its preferred keys. `ringdove doctor` names the cause."
      # The sums over shards are absent during a stall, so the rules that use them are silent.
      - alert: RingdoveShardStalled
        expr: ringdove_shards_stalled > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} shards of {{ $labels.instance }} do not answer. Check its disk with `dmesg` and `iostat`."
      # The control thread's answers pass through a shard, so a stalled shard hides them too.
      - alert: RingdoveControlStalled
        expr: ringdove_shards_stalled == 0 unless ignoring (state) ringdove_cluster_health
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The control thread of {{ $labels.instance }} does not answer. Check its disk with `dmesg` and `iostat`."
      - alert: RingdoveKeyMemory
        expr: ringdove_key_memory_bytes / ringdove_key_memory_max_bytes > 1.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Keys take {{ $value | humanizePercentage }} of their cache on {{ $labels.instance }}, so its index is not being written. Check its disk."
      - alert: RingdoveConflictsGrow
        expr: delta(ringdove_conflicts[1h]) > 100
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} more keys conflict on {{ $labels.instance }} than an hour ago. Writers must send the context of their last read."
      - alert: RingdoveHintsWait
        expr: ringdove_hints_pending > 0 and sum without (reachable, state) (ringdove_members{reachable="down"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot deliver {{ $value }} hints, although all members are up: `ringdove doctor`."
      - alert: RingdoveCatchingUp
        expr: ringdove_recovering_slots > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not caught up for half an hour: `ringdove doctor`."
      - alert: RingdoveRingsDiffer
        expr: |
          max by (job, cluster, cluster_id) (instance:ringdove_ring_epoch:with_cluster_id)
          - min by (job, cluster, cluster_id) (instance:ringdove_ring_epoch:with_cluster_id) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Some nodes of {{ $labels.job }} have an older ring than others. `ringdove members` shows which are unreachable."
      - alert: RingdoveUnknownOutcomes
        expr: sum without (front, kind, outcome) (rate(ringdove_requests_total{outcome="unknown"}[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Writes at {{ $labels.instance }} end without a known outcome. Check its disk and network."
      # One wrong clock shows in the offsets of every node, so the alert is for the cluster.
      - alert: RingdoveClocksDiffer
        expr: max by (job, cluster, cluster_id) (instance:ringdove_member_clock_offset_seconds:largest) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Clocks in {{ $labels.job }} differ by {{ $value | humanizeDuration }}, so values expire early or late. `ringdove doctor` names the node; check its NTP."
      - alert: RingdoveNeedsOperator
        expr: ringdove_notices{grade="bad", code!~"certificate-expired|(secret|certificate)-unreadable"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.code }}. `ringdove doctor` on that node names the remedy."
      - alert: RingdoveLogSalvaged
        expr: ringdove_notices{code="log-salvaged"} > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has salvaged a corrupt log. Check its disk; `ringdove doctor` on that node names the damaged files."
      - alert: RingdoveCredentialFileUnusable
        expr: ringdove_credential_file_ok == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its {{ $labels.file }} file, and goes on with the old content. `ringdove doctor` on that node says why."
      - alert: RingdoveCertificateExpiresSoon
        expr: ringdove_certificate_expiry_timestamp_seconds - time() < 21 * 24 * 3600 > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}. Renew the file of `--tls-cert`."
      - alert: RingdoveCertificateExpired
        expr: ringdove_certificate_expiry_timestamp_seconds <= time()
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.instance }} has expired, so clients that check it cannot connect. Renew the file of `--tls-cert`."
      # Every finding that fails `doctor --check`, whatever its code. A finding is left out only while a rule above reports
      # the same problem in the same cluster, so keep this rule last. A node that is down counts for the cluster in which
      # it was last scraped.
      - alert: RingdoveDoctorFails
        expr: |
          max by (job, cluster, cluster_id, code) (
            instance:ringdove_findings:bad > 0
            unless ignoring (cluster_id) ringdove_notices > 0
            unless on (job, cluster, instance, code)
              (instance:ringdove_member_problem:with_cluster_id
                and on (job, cluster, cluster_id, member, code) ALERTS{alertname="RingdoveMemberImpaired", alertstate="firing"})
            unless (instance:ringdove_findings:bad{code=~"down|stopped"} and on (job, cluster, cluster_id)
              (last_over_time(ringdove_cluster_info[1d]) and on (job, cluster, instance) ALERTS{alertname="RingdoveNodeDown", alertstate="firing"}))
            unless (instance:ringdove_findings:bad{code="read-only"} and on (job, cluster, cluster_id)
              (ringdove_cluster_info and on (job, cluster, instance) ALERTS{alertname="RingdoveStorageReadOnly", alertstate="firing"}))
            unless (instance:ringdove_findings:bad{code="clock-differs"}
              and on (job, cluster, cluster_id) ALERTS{alertname="RingdoveClocksDiffer", alertstate="firing"})
            unless (instance:ringdove_findings:bad{code="member-notices"} and on (job, cluster, cluster_id)
              (ringdove_cluster_info and on (job, cluster, instance)
                ALERTS{alertname=~"Ringdove(NeedsOperator|CredentialFileUnusable|CertificateExpired)", alertstate="firing"}))
          )
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Nodes of {{ $labels.job }} report {{ $labels.code }}. `ringdove doctor` names the cause and the remedy."
