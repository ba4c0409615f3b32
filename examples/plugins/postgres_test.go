//go:build unix

package plugins_test

import (
	"fmt"
	"regexp"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/internal/process/loopback"
	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/plugins/plugintest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func freeAddress(t *testing.T) string {
	t.Helper()
	address, err := loopback.Free()
	systest.Must(t, err)
	return address
}

// Each rollout has its own variants, and 300 orders of each, one a second. Their totals are skewed.
// The canaries of rollouts 100 and above charge half.
const orders = `
CREATE TABLE orders (variant text, total numeric, created_at timestamptz);
SELECT setseed(0.5);
INSERT INTO orders SELECT side || rollout, (5 - 45 * ln(1 - random())) * CASE WHEN side = 'canary' AND rollout >= 100 THEN 0.5 ELSE 1 END, to_timestamp(1000 + second)
FROM generate_series(0, 109) rollout, unnest(ARRAY['canary', 'stable']) side, generate_series(0, 299) second;
INSERT INTO orders VALUES ('stable0', 1e9, to_timestamp(999)), ('stable0', 1e9, to_timestamp(2000));
CREATE INDEX ON orders (variant)`

func orderRequest(rollout int, seconds int64) *pluginv1.EvaluateRequest {
	return &pluginv1.EvaluateRequest{
		CanaryVariant: fmt.Sprint("canary", rollout), StableVariant: fmt.Sprint("stable", rollout),
		StepStartedAt: &timestamppb.Timestamp{Seconds: 1000}, ReplayUntil: &timestamppb.Timestamp{Seconds: 1000 + seconds},
		Query: &donav1.AnalysisQuery{Name: "orders", HasMinValue: true, MinValue: 0.9, NoMaxValue: true, TimeoutMs: 60_000},
	}
}

// It is not parallel, because Python must start within the 2 s that --describe gets.
func TestOrderValue(t *testing.T) {
	program, path := pythonExample(t)
	database := systest.StartPostgres(t, freeAddress(t))
	plugin := plugintest.Command(program).With(plugintest.Env("PATH", path), plugintest.Env("DATABASE_URL", database.URL()))
	evaluate := func(seconds int64, want string) *pluginv1.EvaluateReply {
		t.Helper()
		message, log, err := plugintest.Call(t.Context(), plugin, orderRequest(0, seconds), nil)
		reply, _ := message.(*pluginv1.EvaluateReply)
		if err != nil || !regexp.MustCompile(want).MatchString(reply.GetDetail()) {
			t.Fatalf("got %v and %v, want %q\n%s", reply, err, want, log)
		}
		return reply
	}

	if reply := evaluate(300, `"orders" does not exist`); !reply.InvalidQuery {
		t.Errorf("without the table: %v", reply)
	}
	database.SQL(orders)
	if reply := evaluate(10, "too few orders: 10 and 10"); reply.HasValue {
		t.Errorf("with few orders: %v", reply)
	}
	evaluate(300, `average order \d\d\.\d\d \(of 300\), and \d\d\.\d\d \(of 300\) on stable`)

	records := new(pluginv1.RolloutRecords)
	for rollout := range 110 {
		record := new(pluginv1.RolloutRecord)
		for _, seconds := range []int64{30, 45, 70, 100, 150, 300} {
			record.Steps = append(record.Steps, &pluginv1.StepRecord{Request: orderRequest(rollout, seconds)})
		}
		records.Rollouts = append(records.Rollouts, record)
	}
	results, err := plugintest.Replay(t.Context(), plugin, orderRequest(0, 0).Query, records)
	systest.Must(t, err)
	if len(results) != len(records.Rollouts) {
		t.Fatalf("got %d results", len(results))
	}
	for rollout, result := range results {
		want := donav1.Verdict_VERDICT_PASS
		if rollout >= 100 {
			want = donav1.Verdict_VERDICT_BREACH
		}
		if result.Verdict != want {
			t.Errorf("rollout %d: got %v, want %v", rollout, result, want)
		}
	}

	plugintest.Run(t, plugin.With(plugintest.Quick())) // each call opens a connection
	database.Stop()
	if reply := evaluate(300, "Connection refused"); !reply.BackendError {
		t.Errorf("without the database: %v", reply)
	}
}

func TestReplicaLag(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	primary := systest.StartPostgres(t, freeAddress(t))
	primary.SQL(`CREATE TABLE events (id int); CREATE USER probe PASSWORD 'probe-password' IN ROLE pg_monitor; CREATE USER plain PASSWORD 'probe-password'`)
	replica := primary.Replica(freeAddress(t))
	plugin := plugintest.Command(build(t, "replica-lag")).With(
		plugintest.Env("PGUSER", "probe"), plugintest.Env("PGPASSWORD", "probe-password"), plugintest.Env("PGDATABASE", "postgres"))
	config, err := structpb.NewStruct(map[string]any{"max_seconds": 0.2})
	systest.Must(t, err)
	configured := &pluginv1.EvaluateRequest{Query: &donav1.AnalysisQuery{Config: config}} // Call reads a probe's configuration here
	await := func(server *systest.Postgres, want string, options ...plugintest.Option) {
		t.Helper()
		systest.Until(t, want, func() bool {
			request := &pluginv1.CheckRequest{EndpointAddress: server.Address, Level: controlplanev1.CheckLevel_CHECK_LEVEL_BASIC, Timeout: durationpb.New(time.Minute)}
			reply, _, err := plugintest.Call(t.Context(), plugin.With(options...), configured, request)
			t.Log(reply, err)
			return regexp.MustCompile(want).MatchString(fmt.Sprint(reply, err))
		})
	}
	const current, behind = "SUCCESS.*0.0 s behind", "FAILURE.*TARGET_STATUS.* s behind"

	await(primary, current)
	primary.SQL("INSERT INTO events VALUES (1)")
	systest.Until(t, "the replica's last transaction to be old", func() bool {
		return replica.SQL("SELECT count(*) = 1 AND now() - pg_last_xact_replay_timestamp() > '1 s' FROM events") == "t"
	})
	await(replica, current)

	replica.SQL("SELECT pg_wal_replay_pause()")
	primary.SQL("INSERT INTO events VALUES (2)")
	await(replica, behind)
	replica.SQL("SELECT pg_wal_replay_resume()")
	await(replica, current)

	await(replica, "INCONCLUSIVE.*password authentication failed", plugintest.Env("PGPASSWORD", "incorrect"))
	await(replica, "grant it pg_monitor", plugintest.Env("PGUSER", "plain"))
	primary.SQL("ALTER USER plain CONNECTION LIMIT 0")
	await(primary, "FAILURE.*TARGET_STATUS.*too many connections", plugintest.Env("PGUSER", "plain"))

	primary.Stop()
	await(primary, "FAILURE.*REFUSED")
	await(replica, behind)
	plugintest.Run(t, plugin.With(plugintest.Quick()))
}
