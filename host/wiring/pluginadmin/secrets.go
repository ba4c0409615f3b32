package pluginadmin

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/plugins"
)

const secretsEvery = time.Second

// watchSecrets reloads the plugins whose secret files change. It does not read the
// configuration file, whose changes take effect only on request.
func (m *Manager) watchSecrets(ctx context.Context) error {
	tick := time.NewTicker(secretsEvery)
	defer tick.Stop()
	var reported []string
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		changed, problems := m.pollSecrets()
		switch text := strings.Join(problems, "; "); {
		case slices.Equal(problems, reported):
		case text == "":
			m.o.Alarms.Clear("plugins/secrets")
		default:
			m.o.Logger.Error(text)
			m.o.Alarms.Raise("plugins/secrets", text)
		}
		reported = problems
		m.reloadEach(ctx, changed) // the supervisor reports and retries a failure
	}
}

func (m *Manager) pollSecrets() (changed []plugins.ID, problems []string) {
	m.reloading.Lock()
	defer m.reloading.Unlock()
	rotated, problems := m.secrets.Poll()
	if rotated {
		settings, err := m.settings(cmp.Or(m.reloaded.Load(), m.o.Config), m.secrets)
		if err == nil {
			m.o.Logger.Info("a plugin secret file changed")
			changed, err = m.Host.Reconfigure(settings)
		}
		m.rotationErr = err
	}
	if m.rotationErr != nil {
		problems = append(problems, "invalid plugin secret; keeping the previous plugin settings: "+m.rotationErr.Error())
	}
	return changed, problems
}
