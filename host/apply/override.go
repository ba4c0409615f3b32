package apply

import (
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// RolloutPlane is the service plane as the rollout controller uses it.
type RolloutPlane struct{ *service.Plane }

// OverrideTemplate replaces the settings of a rollout template that text, a service file's rollout
// section, names. Workload owners write it, so it cannot add checks: those run on the hosts, with
// their secrets. After an error, the template is unusable.
func (RolloutPlane) OverrideTemplate(template *donav1.StartRolloutRequest, text string) error {
	return strict.Read("rollout", []byte(text), func(v strict.Value) {
		allowed := v.Valid(func(v strict.Value) {
			if has(v, "bake") {
				locate(v, "bake").Refuse(records.NoOldVersion)
			}
			for _, key := range []string{"auto", "gate", "analysis", "standby", "min_capacity"} {
				if has(v, key) {
					locate(v, key).Refuse("can be set only in the service's template, with dona apply")
				}
			}
		})
		if !allowed {
			return
		}
		written := &donav1.StartRolloutRequest{Service: template.Service}
		settingsCodec(written).then(func(v strict.Value) {
			resolved := limits.ResolveRollout(limits.WrittenSettings(template), written)
			resolved.Overrides = template.Overrides // it describes the stored settings
			proto.Reset(template)
			proto.Merge(template, resolved)
			reject(v, rollout.CheckPlan(template))
		}).read(v)
	})
}
