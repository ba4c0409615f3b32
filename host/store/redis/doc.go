package redis

// Formats 1 and 2 of the store on Redis. A change requires a new store.Format.
//
// All keys begin with the tag {dona:<cluster>}: and continue as follows. Binary numbers are
// big-endian, and sizes are in bytes.
//
//	meta            hash        the generation record
//	r:<record key>  string      version (8), value
//	i:<index>       sorted set  members and scores
//	l:<log>         stream      entries with the ID <sequence>-0 and their payload in the
//	                            field p; the first ones may have been trimmed
//	heads           hash        the newest sequence number of each log
//	restoring       sorted set  during a restore, the keys written so far
//	notice          channel     change notifications
//
// A notification is published after a commit if another process subscribes. It has the process
// (16 hex digits), and then the length (2) and the key of each record. One without keys means
// that anything may have changed.
//
// The generation record has these fields. Numbers are decimal in the first four, and have
// 8 bytes in the others.
//
//	format       1 or 2; higher versions are rejected. A restore sets 4294967296, until its
//	             last batch replaces that and deletes the set restoring.
//	generation   the generation's number; each adoption begins a new one
//	kept         the revision at the last jump
//	first        the first revision after that jump
//	state        read and written by every commit; see below
//	c:<process>  the process's commit fence: the highest rejected commit number, the last
//	             applied one, its base and its time; removed after an hour
//	claim        an exclusive right to commit: its expiry (µs, server clock), then the
//	             holder's field name
//	listened     present while several processes subscribe to notice; each checks twice a second
//	missed       the redis-<cluster>.json state of a host that detected data loss, so that
//	             new hosts detect it too; cleared by adoption
//	adopted      the reason for the last adoption
//	adopted_by   its actor
//	adopted_was  the condition that had been detected
//
// The field state has these parts, in this order:
//
//	id         16  identifies the generation
//	run id     40  the Redis run ID at the last takeover, padded with spaces
//	revision    8  the latest transaction
//	hard        8  the latest durable transaction
//	confirmed   8  the latest durable one that is known to be replicated
//	clock       8  the latest time given to a transaction or read from the store, in µs
//	skew        8  its lead over the server's clock, in µs; reads recompute it when the
//	               server's clock has stepped
//
// Each host keeps two files in its data directory. redis-<cluster>.json (mode 0600) has the
// latest state that it has seen, and is replaced atomically every second:
//
//	{"format":1,"cluster":…,"seen":{"generation","id","revision","hard","durable"}}
//
// redis-<cluster>.unreplicated has the newest revision that the host acknowledged or published
// without its replicas. A new master that lacks it raises an alarm.
//
//	{"id":…,"revision":…}
