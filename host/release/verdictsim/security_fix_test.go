package verdictsim

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/comparison"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestRefusalsAfterThePromotionOnlyWarn(t *testing.T) {
	for name, refuse := range map[string]func(*exchange){
		"401":                  func(x *exchange) { x.status = http.StatusUnauthorized },
		"403":                  func(x *exchange) { x.status = http.StatusForbidden },
		"a login page":         func(x *exchange) { x.status, x.location = http.StatusFound, "/login" },
		"an identity provider": func(x *exchange) { x.status, x.location = http.StatusFound, "https://id.example.org/authorize" },
	} {
		t.Run(name, func(t *testing.T) {
			atNight(t, team(5, 0, func(*exchange) {}), func(t *testing.T, s *simulation) {
				s.release.respond = func(x *exchange) {
					switch {
					case !x.canary:
						t.Errorf("the old version got %s %s", x.method, x.path)
					case x.path == "/board":
						refuse(x)
					}
				}
				s.sendTraffic(20*time.Minute, always)
				s.expectWarning(`^GET /board keeps failing on v2; .* users affected: 5; to go back, run: dona rollout rollback web --to v1`)
			})
		})
	}
}

func TestClientErrorsWithCredentialsOnlyWarn(t *testing.T) {
	for _, c := range []struct {
		status              int
		path, header, value string
	}{
		{404, "/board", "Cookie", "sid=1"}, {410, "/board", "Authorization", "Bearer 1"},
		{404, savePath, "Cookie", "sid=1"}, {400, savePath, "X-Auth-Token", "1"}, {405, "/board", "X-Forwarded-User", "ann"},
	} {
		t.Run(fmt.Sprint(c.status, c.path, " ", c.header), func(t *testing.T) {
			users := team(5, 5, func(*exchange) {})
			users.signIn = func(h http.Header) { h.Add(c.header, c.value) }
			atNight(t, users, func(t *testing.T, s *simulation) {
				s.release.respond = func(x *exchange) {
					switch {
					case !x.canary:
						t.Errorf("the old version got %s %s", x.method, x.path)
					case x.path == c.path:
						x.status = c.status
					}
				}
				s.sendTraffic(20*time.Minute, always)
				s.expectWarning(fmt.Sprintf(`keeps failing on v2; .* returned %d .* to go back, run: dona rollout rollback web --to v1`, c.status))
			})
		})
	}
}

func TestOldVersionIsNoLastResortAfterSkippedChecksOrAMigration(t *testing.T) {
	causes := map[string]func(*simulation){
		"promote --all": func(s *simulation) {
			time.Sleep(5 * time.Second)
			_, err := s.rollouts.Control(s.t.Context(), "test", &donav1.ControlRolloutRequest{Service: web, Action: donav1.ControlRolloutRequest_ACTION_PROMOTE_ALL})
			must(s.t, err)
		},
		"a migration after the promotion": func(s *simulation) {
			s.awaitPromotion(canary)
			must(s.t, s.accept(canary, comparison.Migration))
		},
	}
	settings := map[string]func(*donav1.StartRolloutRequest){
		"a bake": withBake, "a standby": func(r *donav1.StartRolloutRequest) { r.Auto = true },
	}
	for cause, bar := range causes {
		for kept, apply := range settings {
			t.Run(cause+" with "+kept, func(t *testing.T) {
				c := smallSite(team(4, 4, func(*exchange) {}), 1)
				c.settings = apply
				c.run(t, func(t *testing.T, s *simulation) {
					bar(s)
					time.Sleep(2 * time.Second)
					s.release.respond = func(x *exchange) {
						if !x.canary {
							t.Errorf("the old version got %s %s", x.method, x.path)
						}
					}
					s.setHealthy(canary, false)
					s.sendTraffic(time.Minute, always)
					s.setHealthy("v3", true)
					s.sendTraffic(time.Minute, always)
					if r := s.detail().Status; !slices.Equal([]string{r.StableVariant, r.CanaryVariant}, []string{canary, "v3"}) {
						t.Errorf("the next rollout is from %s to %s", r.StableVariant, r.CanaryVariant)
					}
				})
			})
		}
	}
}
