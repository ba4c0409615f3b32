// Package snapshot streams versioned service snapshots to watchers, encoding each version once
// for all of them. Package host creates one [Feeds] over the [Source] of host/service.
// host/api installs [Codec] and calls [Feeds.Subscribe] and [Feeds.Serve] for each watch. The
// snapshots of egress workers come from host/pool and share only [Send].
//
//	store change ─▶ feed (one goroutine per name): Source.Peek, coalesce
//	             ─▶ Source.Build in a View ─▶ encode once ─▶ atomic pointer
//	             ─▶ Subscription.Next (newest wins; Source.Delta once per base)
//	             ─▶ Serve ─▶ Codec ─▶ wire
//
// A watcher sees complete snapshots in increasing version order. It skips to the newest
// published version and eventually gets the latest. If it accepts deltas, it gets one per
// frame, unless the full snapshot is smaller or its base version is no longer kept. A slow
// watcher or a flapping service delays no other, no lock is held during a send, and the cost
// of a watcher does not grow with the snapshot.
package snapshot
