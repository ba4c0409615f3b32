//go:build linux

package sidecar

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// Miniflux is a feed reader. Its web server listens on all addresses if $PORT is set, and its
// scheduler can run as a worker.
func TestMinifluxWithItsWorkerMigrationAndBackup(t *testing.T) {
	if os.Getenv("DONA_TEST_SITES") == "" {
		t.Skip("runs a public application for several minutes; run make test-sites")
	}
	inPrivateNetwork(t, func(s *system) {
		db := systest.StartPostgres(t, s.Address())
		s.secure("db", "--tcp", db.Address)
		s.dona("share set db --consumer web --consumer scheduler --consumer migrate")
		s.Export("MINIFLUX="+systest.Tool(t, "miniflux.app"), "PGUSER=postgres", "PGPASSWORD="+systest.PostgresPassword)
		s.Export("FETCHER_ALLOW_PRIVATE_NETWORKS=1", "POLLING_FREQUENCY=1", "LOG_LEVEL=warning")
		s.Write("miniflux", `DATABASE_URL="postgres://$DB_ADDR/postgres?sslmode=disable" exec "$MINIFLUX" "$@"`)

		s.Sh("dona call tcp:db --identity %s -- sh miniflux -migrate", s.identity("migrate"))
		s.expect(db.SQL("SELECT count(*) FROM feeds"), "0")

		const admin = "CREATE_ADMIN=1 ADMIN_USERNAME=reader ADMIN_PASSWORD=reader-password"
		s.start("run", "web", "--variant v1 --mtls --call tcp:db --health /healthcheck -- env %s DISABLE_SCHEDULER_SERVICE=1 sh miniflux", admin)
		site := "http://" + s.edge("web", "", "")
		login := []string{"Authorization", "Basic " + base64.StdEncoding.EncodeToString([]byte("reader:reader-password"))}
		s.awaitResponse(site+"/v1/me", "200", login...)

		var article atomic.Int64
		_, feed := s.serveHTTP(func(w http.ResponseWriter, _ *http.Request) {
			const rss = `<rss version="2.0"><channel><title>News</title><item><guid>%d</guid><title>article-%[1]d</title></item></channel></rss>`
			_, _ = fmt.Fprintf(w, rss, article.Load())
		})
		subscription := fmt.Sprintf(`{"feed_url": "http://%s/", "category_id": 1}`, feed)
		s.expect(send(direct, http.MethodPost, site+"/v1/feeds", subscription, login...), `201 {"feed_id":1}`)

		startScheduler := func(variant, settings string) *shell.Process {
			return s.launch("run", "scheduler", "--variant %s --worker --call tcp:db -- env DISABLE_HTTP_SERVICE=1 %s sh miniflux", variant, settings)
		}
		startScheduler("v1", "").WaitForOutput("v1 SERVING")
		startScheduler("v2", "WORKER_POOL_SIZE=many")
		s.MustPrint(1, "v2 was rolled back", "dona rollout watch scheduler --variant v2")

		article.Store(1)
		db.SQL("UPDATE feeds SET next_check_at = now()")
		systest.Until(s, "the worker has fetched the new article", func() bool {
			return strings.Contains(get(site+"/v1/entries", login...), "article-1")
		})

		backup := fmt.Sprintf("dona call tcp:db --identity %s -- sh -c 'pg_dump -h $DB_HOST -p $DB_PORT postgres'", s.identity("backup"))
		s.MustPrint(125, "not shared with backup", backup)
		s.dona("share add db --consumer backup")
		s.Sh("%s >dump.sql", backup)
		s.Sh("grep article-1 dump.sql")
		if services := s.dona("services"); strings.Contains(services, "migrate") || strings.Contains(services, "backup") {
			t.Errorf("a job has become a service:\n%s", services)
		}
	})
}
