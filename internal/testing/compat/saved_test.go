//go:build compat

package compat

import (
	"encoding/gob"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var save = flag.Bool("save", false, "write the archives that the built release lacks in testdata/saved; use .ci/compat save VERSION")

// savedFiles are the patterns of the files in a saved archive. Not every release and store has all.
// The keys are those of a throwaway host, whose CA expires ten years after the data was saved.
var savedFiles = []string{
	"host/data/store.db", "host/data/store.checkpoint", "host/data/store.id", "host/data/redis-*", "host/data/host.id", "host/data/*.cache",
	"host/data/ca", "host/data/attestation.*", "host/data/segments", "host/data/cluster-plugins",
	"backup.db", "archive.backup", "before-*", "all-chains", "heads.json", "exported.yaml", "signing.key.pub", "state.gob",
}

// savedState is the file state.gob of a saved archive.
type savedState struct {
	Records map[string][]byte // lastingRecords as the release reported them, in the protobuf wire format
	Routed  decisions         // by the released SDK
	Test    []byte            // the running test of storeSuspicions, in the protobuf wire format
	Totals  []byte            // of storePoolTotals, in the protobuf wire format
	Reports []string          // directories of attestations
	Redis   [][]string        // commands that recreate the Redis store
}

// expectSavedRecords compares records with the saved ones of the same names.
func (d *deployment) expectSavedRecords(r release, records map[string]proto.Message, state savedState) {
	d.t.Helper()
	saved := map[string]proto.Message{}
	for name, record := range records {
		saved[name] = record.ProtoReflect().New().Interface()
		must(d.t, proto.Unmarshal(state.Records[name], saved[name]))
		for _, m := range []proto.Message{record, saved[name]} {
			clearEnrollments(m)
			if !r.since("0.10.0") {
				clearDefaults(m)
			}
			if d.restored && name == "weights" && !r.since("0.10.0") {
				keepShares(m.(*donav1.ConfigSnapshot))
			}
		}
	}
	d.expectRecords(records, saved)
}

// keepShares removes the fields that the weights gain when a restored rollout is resumed.
func keepShares(config *donav1.ConfigSnapshot) {
	for i, w := range config.Weights {
		config.Weights[i] = &donav1.VariantWeight{Variant: w.Variant, Weight: w.Weight, BasisPoints: w.BasisPoints, Standby: w.Standby}
	}
}

// clearEnrollments removes what a host forgets about an identity once its SVID has expired.
// Its revocation stays.
func clearEnrollments(record proto.Message) {
	list, _ := record.(*donav1.ListIdentitiesReply)
	for _, identity := range list.GetIdentities() {
		identity.ExpiresUnix = 0
		identity.EnrolledBy = ""
	}
}

// TestSavedData opens the stores, backups, audit logs and machines in testdata/saved with the current
// programs. It requires no released program, except with -save.
func TestSavedData(t *testing.T) {
	t.Parallel()
	for _, r := range releases(t) {
		if *save && string(r) != released.name {
			continue
		}
		run := func(kind string, test func(*testing.T, release)) {
			t.Run(string(r)+"/"+kind, func(t *testing.T) {
				t.Parallel()
				test(t, r)
			})
		}
		run("embedded", testSavedEmbeddedStore)
		run("redis", testSavedRedisStore)
		if r.since("0.7.0") {
			run("machine", testSavedMachine)
		}
		if r.since("0.8.0") {
			run("withdrawal", testSavedWithdrawal)
		}
	}
}

// savedArchive returns the path of one of a release's archives. With -save, it calls write if that is missing.
func savedArchive(t *testing.T, r release, kind string, write func(t *testing.T, archive string)) string {
	archive, err := filepath.Abs("testdata/saved/" + string(r) + "-" + kind + ".tar.gz")
	must(t, err)
	if _, err := os.Stat(archive); err == nil {
		return archive
	}
	if !*save {
		t.Fatalf("%s is missing; run .ci/compat save %s", archive, r)
	}
	if !t.Run("save", func(t *testing.T) { write(t, archive) }) {
		t.FailNow()
	}
	return archive
}

func testSavedEmbeddedStore(t *testing.T, r release) {
	archive := savedArchive(t, r, "embedded", func(t *testing.T, archive string) { saveData(t, "embedded", archive) })
	testSavedStore(t, r, "embedded", archive)
	for _, store := range []string{"embedded", "redis"} {
		t.Run("backup to "+store, func(t *testing.T) {
			t.Parallel()
			d, state := loadData(t, store, archive)
			d.restoreBackup(r)
			d.checkSavedData(r, state)
		})
	}
}

func testSavedRedisStore(t *testing.T, r release) {
	archive := savedArchive(t, r, "redis", func(t *testing.T, archive string) { saveData(t, "redis", archive) })
	testSavedStore(t, r, "redis", archive)
}

func testSavedStore(t *testing.T, r release, store, archive string) {
	t.Run("store", func(t *testing.T) {
		t.Parallel()
		d, state := loadData(t, store, archive)
		d.checkSavedData(r, state)
	})
	if r.since("0.10.0") {
		t.Run("lost store", func(t *testing.T) {
			t.Parallel()
			testSavedRules(t, r, store, archive)
		})
	}
}

// restoreBackup replaces the data directory and the store with the contents of backup.db.
func (d *deployment) restoreBackup(r release) {
	must(d.t, os.Rename(d.Path("host/data"), d.Path("lost")))
	d.dona("store check --file backup.db")
	warnings := d.dona("store restore backup.db --config host/dona.yaml")
	for _, match := range regexp.MustCompile(`dona rollout resume (\S+)`).FindAllSubmatch(warnings, -1) {
		d.paused = append(d.paused, string(match[1]))
	}
	d.restored = true
	omitted := []string{"ca", "attestation.key", "attestation.pem"} // not part of a backup
	if r == "0.3.0" {
		omitted = append(omitted, "cluster-plugins")
	}
	for _, name := range omitted {
		must(d.t, os.Rename(d.Path("lost/"+name), d.Path("host/data/"+name)))
	}
}

// deployOn returns a deployment with plugins, and its Redis unless the store is embedded.
func deployOn(t *testing.T, v version, store string) (*deployment, *redistest.Server) {
	if store == "embedded" {
		return newDeployment(t, v, store).withPlugins(), nil
	}
	server := redistest.Start(t, redistest.Safe...)
	d := newDeployment(t, v, "redis://"+server.Addr)
	d.configureHost("store: redis://" + server.Addr) // dona-host operator reads only the file
	return d.withPlugins(), server
}

// saveData fills a released host, stops it in the middle of a rollout, and archives its data.
func saveData(t *testing.T, store, archive string) {
	d, server := deployOn(t, released, store)
	d.fill()
	totals, err := proto.Marshal(d.storePoolTotals(d.startGateway(released)))
	must(t, err)
	a := d.startApp(released, "cache", stable, canary, excluded)
	d.dona(startRollout + "--steps 10,25,50,100 --step 1h") // analysis.json would store an absolute path
	a.awaitSplit(10)
	d.dona("rollout promote checkout")
	state := savedState{Records: map[string][]byte{}, Routed: a.awaitSplit(25), Totals: totals, Reports: d.attest("before")}
	for name, record := range d.lastingRecords(release(released.name)) {
		data, err := proto.Marshal(record)
		must(t, err)
		state.Records[name] = data
	}
	state.Test, err = proto.Marshal(d.awaitTest())
	must(t, err)
	if server == nil {
		d.dona("store backup backup.db")
	}
	d.stopHost()
	if server != nil {
		state.Redis = dumpRedis(t, server)
	}

	var encoded strings.Builder
	must(t, gob.NewEncoder(&encoded).Encode(state))
	d.Write("state.gob", encoded.String())
	args := []string{"-czf", archive}
	for _, pattern := range savedFiles {
		names, err := fs.Glob(os.DirFS(d.Path()), pattern)
		must(t, err)
		args = append(args, names...)
	}
	_, err = d.Run("tar", args...)
	must(t, err)
}

// loadData returns a deployment of the current programs with an archive's data. It does not start the host.
func loadData(t *testing.T, store, archive string) (*deployment, savedState) {
	d, server := deployOn(t, current, store)
	state := d.unpack(archive)
	if server != nil {
		loadRedis(t, server, state.Redis)
	}
	return d, state
}

// unpack replaces the host's data directory with that of an archive.
func (d *deployment) unpack(archive string) (state savedState) {
	t := d.t
	must(t, os.RemoveAll(d.Path("host/data")))
	must(t, os.RemoveAll(d.Path("host/admin")))
	must(t, os.Mkdir(d.Path("host/data"), 0o700))
	_, err := d.Run("tar", "--no-same-owner", "-xzf", archive)
	must(t, err)
	file, err := os.Open(d.Path("state.gob"))
	must(t, err)
	must(t, gob.NewDecoder(file).Decode(&state))
	must(t, file.Close())

	// The ports of the saved proxies may now belong to other programs.
	config, err := os.ReadFile(d.Path("host/dona.yaml"))
	must(t, err)
	d.Write("host/dona.yaml", strings.Replace(string(config), allowLoopbackProbes, "", 1))
	return state
}

// prepareSavedHost adds to a saved data directory what its archive lacks.
func (d *deployment) prepareSavedHost(r release) {
	if r.since("0.3.0") {
		d.configureHost(fmt.Sprintf("plugins.signing_keys_file: %q", d.Path("signing.key.pub")))
	}
	_, err := d.Run(current.program("dona-host"), "operator", "host") // saved identities would expire
	must(d.t, err)
}

// checkSavedData starts the current host, compares its records with the saved ones, and continues
// the rollout and the audit log.
func (d *deployment) checkSavedData(r release, state savedState) {
	t := d.t
	for _, report := range state.Reports {
		d.verifyAttestation(report)
	}
	d.prepareSavedHost(r)
	d.startHost(current)
	// The endpoints return first, because the host rolls back a canary that has none.
	if r.since("0.7.0") {
		d.enroll("--service notes", "notes")
		d.serveNotes(current, "v1")
		d.serveNotes(current, "v2")
	}
	if r.since("0.8.0") {
		d.enroll("--service till", "till")
		d.servePages(current, "till", "v1", nil)
		d.serveBrokenTill(current)
	}
	d.enroll("--service checkout", "checkout")
	a := d.startApp(current, "cache", stable, canary, excluded)
	for _, service := range d.paused {
		d.dona("rollout resume " + service)
	}
	d.dona("store check")
	d.awaitUnredactedPolicy()

	d.expectSavedRecords(r, d.lastingRecords(r), state)
	if r.since("0.2.0") {
		d.dona("diff --prune -f exported.yaml") // fails if anything would change
		d.checkArchive()
	}
	if r.since("0.7.0") {
		var test donav1.RouteTest
		must(t, proto.Unmarshal(state.Test, &test))
		// A refused connection to a saved endpoint would count as a usual failure of v1.
		systest.UntilWithin(t, patience, "the saved endpoints of notes to expire", func() bool {
			return len(query(d, &donav1.StatusReply{}, "status notes").GetConfig().GetEndpoints()) == 2
		})
		d.continueSuspicions(d.startNotesProxy(current, "3fff:0"), &test)
	}
	if r.since("0.8.0") {
		d.continueCheckAfterPromotion(current)
	}
	if r.since("0.10.0") {
		d.checkPoolEnvironment()
		d.checkTestNames()
		d.enrollPlaintextServices()
		d.checkPlaintextRules()
		d.enrollVariantServices()
		d.checkVariantRules()
		d.awaitMissingProxy()
	}
	if r.since("0.9.0") {
		var totals controlplanev1.GetTrafficResponse
		must(t, proto.Unmarshal(state.Totals, &totals))
		d.expectPoolTotals(&totals)
		d.continueRegions()
	}
	if r.since("0.10.0") {
		d.continuePrimaries() // after the calls from the boundary have been counted
	}

	if !sameRouting(a.awaitSplit(25), state.Routed) {
		t.Error("the upgrade moved units between variants")
	}
	a.finishRollout()
}

// lastingRecords returns the records of fill that neither expire nor depend on a running client.
func (d *deployment) lastingRecords(r release) map[string]proto.Message {
	records := d.settings()
	if r.since("0.2.0") {
		maps.Copy(records, d.operatorRecords())
		delete(records, "API tokens")
		if !r.since("0.9.0") {
			clearCauses(records["rollout history"].(*donav1.ListRolloutsReply))
		}
	}
	if r.since("0.3.0") {
		records["flag history"] = query(d, &donav1.ListFlagChangesReply{}, "flag history billing dark")
	}
	if r.since("0.4.0") {
		accepted := query(d, &donav1.RolloutDetail{}, "rollout report pages").GetComparison().GetAccepted()
		records["accepted differences"] = &donav1.Comparison{Accepted: accepted}
	}
	if r.since("0.5.0") {
		records["rehearsal settings"] = query(d, &donav1.ExportReply{}, "export catalog")
	}
	if r.since("0.6.0") {
		records["accept list"] = query(d, &donav1.ExportReply{}, "export blog")
		records["pictures"] = d.pictures()
	}
	if r.since("0.7.0") {
		maps.Copy(records, d.suspicions())
	}
	if r.since("0.8.0") {
		maps.Copy(records, d.checkAfterPromotion())
	}
	if r.since("0.9.0") {
		maps.Copy(records, d.regionRecords())
	}
	if r.since("0.10.0") {
		maps.Copy(records, d.recordsSince010())
	}
	return records
}

// recordsSince010 returns the part of lastingRecords that 0.10.0 has added.
func (d *deployment) recordsSince010() map[string]proto.Message {
	records := d.primaries()
	maps.Copy(records, d.plaintextRules())
	maps.Copy(records, d.dailyTotal())
	maps.Copy(records, d.testResults())
	maps.Copy(records, d.variantRules())
	return records
}

// exportedDefaults matches the rollout settings that hosts up to 0.9.0 export although nobody wrote them.
var exportedDefaults = regexp.MustCompile(`(?m)^  (steps:\n    - 5%\n    - 25%\n    - 50%\n    - 100%|step: 30s|gate: compare|max_error: 5%|min_requests: 20|reshuffle: true)\n`)

// clearDefaults makes the records of different releases comparable. Later ones name the gate of a
// rollout, and export no defaults.
func clearDefaults(record proto.Message) {
	switch r := record.(type) {
	case *donav1.ExportReply:
		r.Content = exportedDefaults.ReplaceAllString(r.Content, "")
		r.Revision = "" // a hash of the text
	case *donav1.ListRolloutsReply:
		for _, rollout := range r.Rollouts {
			if rollout.Spec != nil {
				rollout.Spec.Gate = ""
			}
		}
	}
}

// clearCauses removes the typed causes and warnings, which releases before 0.9.0 did not report.
func clearCauses(history *donav1.ListRolloutsReply) {
	for _, r := range history.GetRollouts() {
		r.Status.Cause = donav1.RolloutStatus_CAUSE_UNSPECIFIED
		r.Status.BreachedCheck = ""
		r.Status.TypedWarnings = nil
		for _, check := range r.Status.GetAnalysis() {
			check.Cause = donav1.AnalysisResult_CAUSE_UNSPECIFIED
		}
	}
}

// dumpRedis returns commands that recreate every key. Unlike an RDB file, they work on any version of Redis.
func dumpRedis(t *testing.T, server *redistest.Server) (commands [][]string) {
	read := func(args ...any) []string { return flatten(server.Do(args...)) }
	for _, key := range read("KEYS", "*") {
		add := func(command string, args ...string) {
			commands = append(commands, append([]string{command, key}, args...))
		}
		switch kind := server.Do("TYPE", key); kind {
		case "string":
			add("SET", read("GET", key)...)
		case "hash":
			add("HSET", read("HGETALL", key)...)
		case "zset":
			for pair := range slices.Chunk(read("ZRANGE", key, 0, -1, "WITHSCORES"), 2) {
				add("ZADD", pair[1], pair[0])
			}
		case "stream":
			for entry := range slices.Chunk(read("XRANGE", key, "-", "+"), 3) { // an ID, and one field with its value
				add("XADD", entry...)
			}
		default:
			t.Fatalf("cannot save %s, which has the type %v", key, kind)
		}
	}
	return commands
}

// flatten returns the strings of a nested Redis reply.
func flatten(reply any) (values []string) {
	list, nested := reply.([]any)
	if !nested {
		return []string{fmt.Sprint(reply)}
	}
	for _, item := range list {
		values = append(values, flatten(item)...)
	}
	return values
}

// loadRedis replaces the server's data with that of dumpRedis.
func loadRedis(t *testing.T, server *redistest.Server, commands [][]string) {
	server.Do("FLUSHALL")
	client := server.Client()
	pipeline := client.Pipeline()
	for _, command := range commands {
		var args []any
		for _, arg := range command {
			args = append(args, arg)
		}
		pipeline.Do(t.Context(), args...)
	}
	_, err := pipeline.Exec(t.Context())
	must(t, err)
	must(t, client.Close())
}
