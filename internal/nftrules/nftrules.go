// Package nftrules writes Dodona's nftables rules through netlink, so it requires no other program.
// dona run uses it to close the port of an application that listens on all addresses.
package nftrules

import "io"

// A Table has rules that last until it is closed or this process ends, however that happens. No other
// process can change them, not even with nft flush ruleset. Keep a reference to it until then.
type Table interface{ io.Closer }
