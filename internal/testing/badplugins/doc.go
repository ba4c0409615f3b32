// Package badplugins provides deliberately faulty plugins for the tests of packages that run
// plugins. [Build] compiles them into one program, [Program.File] selects one, and a [Catalog]
// supplies them to a host. Each keeps its documented behaviour, and affects only its own
// process, its directories and its host.
//
// # Behaviours
//
// A behaviour determines how a plugin starts, describes itself and exits. "sdk" and "raw" work
// correctly and perform the action that each call requests.
//
//	sdk              serves with the SDK
//	raw              serves with go-plugin alone: no limits, panic recovery or lifeline
//	exit             exits with 0 immediately
//	crash            logs its attempt number (kept in the file $COUNT) and exits with 3
//	crash-later      starts normally and exits with 4 after 200 ms
//	words            prints to stdout and stderr and exits with 3
//	silent           hangs without output
//	banner           prints a banner before its handshake, then works
//	garbage          prints malformed handshakes
//	lines-before     writes 70 KB and 1 MB lines to stdout before its handshake, then works
//	core-version     announces another version of go-plugin
//	old-protocol     announces plugin protocol 0
//	new-protocol     announces plugin protocol 9
//	net-rpc          announces net/rpc
//	elsewhere        announces a TCP address
//	not-listening    announces a socket but does not listen
//	not-accepting    listens but accepts no connection
//	bombs            writes malformed and forged log lines to stderr, then works
//	unimplemented    serves gRPC without the plugin services
//	describe-silent  never responds to Describe
//	describe-large   returns a 64 MiB description
//	many-abilities   lists a million capabilities
//	deep-schema      returns a schema nested 9,000 levels deep
//	wrong-name       reports another name
//	wrong-kind       reports that it is a probe
//	wrong-version    reports an invalid version
//	health-silent    never reports its health
//	health-flood     reports health changes continuously
//	configure-hangs  never responds to Configure
//	many-violations  rejects configurations with a million violations
//	stubborn         ignores SIGTERM, the lifeline, Drain and server shutdown
//	drain-hangs      uses the SDK with a Drain that never returns
//
// These each make one mistake that the conformance suite must detect:
//
//	fickle           returns a different description each time
//	configure-once   rejects a second Configure for the same instance
//	deaf             sleeps for 30 s and ignores its context
//	crowded          panics with more than 4 concurrent calls
//	trusting         panics when a request lacks an optional field
//	fragile          panics like trusting, but in another goroutine, and so crashes
//	parent           leaves a child process behind
//	chatty           writes unstructured text to stderr
//	leaky            leaks memory on every call, and a file and a goroutine on some
//	passes           is an analysis that always passes
//	dice             is a strategy that returns random weights
//	optimist         is a probe that reports a timeout as success
//
// # Actions
//
// An analysis reads the action for a call, and its argument, from the query string.
//
//	(none)           returns PASS, with its process ID as the detail
//	slow D           responds after D
//	late [D]         responds D (default 10 ms) before its deadline
//	cancel           returns Canceled 5 ms before its deadline
//	panic            panics in the call
//	panic-goroutine  panics in another goroutine
//	exit             exits with 7
//	hang             never responds and ignores the deadline
//	stop             stops itself with SIGSTOP
//	fork             starts a child that holds stdout and stderr, and returns its process ID
//	fork-setsid      is fork with the child in a new session
//	fork-exit        starts both children and exits with 8
//	bombs            writes malformed and forged log lines
//	stderr N         writes N MiB, a 1 MiB line and binary data to stderr
//	stdout N         writes N MiB to os.Stdout
//	lines            writes 70 KB and 1 MB lines to descriptor 1
//	hog              allocates more than its address space limit
//	spin             keeps all processors busy
//	files            opens files up to its limit and returns the count
//	leave            leaves directories, pipes and links behind
//	env              returns its environment
//	large N          returns N MiB
//	nested N         returns N nested protobuf groups
//	error N          fails with an N KiB message
//	answer REASON    returns a response from [Measurements] or [Missing]
//	broker N         dials service N on the host's broker
//	broker-flood N   offers N services to the host's broker
//
// For the scope service/REASON, a strategy returns one of the invalid [Plans].
package badplugins
