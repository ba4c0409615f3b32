package protocol

// PrimaryEpochKey is the metadata of a WatchConfig call with the epoch of the TCP primary that the client
// knows, in decimal. See dona.v1.PrimaryAssignment.epoch.
const PrimaryEpochKey = "dona-primary-epoch"
