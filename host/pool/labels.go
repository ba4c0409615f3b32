package pool

import "maps"

// mergeLabels returns a proxy's effective labels. The caller must not modify them.
func mergeLabels(upstream, own map[string]string) map[string]string {
	if len(own) == 0 {
		return upstream
	}
	merged := make(map[string]string, len(upstream)+len(own))
	maps.Copy(merged, upstream)
	maps.Copy(merged, own)
	return merged
}

// hasLabels reports whether a proxy's effective labels include all wanted ones.
func hasLabels(upstream, own, wanted map[string]string) bool {
	for key, want := range wanted {
		value, ok := own[key]
		if !ok {
			value = upstream[key]
		}
		if value != want {
			return false
		}
	}
	return true
}
