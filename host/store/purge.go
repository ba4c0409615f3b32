package store

// PurgeIndex removes up to limit members of an index (all if 0) and their records, whose keys
// are prefix plus the member. It returns how many it removed.
func PurgeIndex(tx Tx, index, prefix string, limit int) (int, error) {
	entries, err := tx.Scan(index, 0, MaxScore, limit)
	if err != nil {
		return 0, err
	}
	for _, e := range entries {
		if err := PurgeMember(tx, index, prefix, e.Member); err != nil {
			return 0, err
		}
	}
	return len(entries), nil
}

// PurgeMember removes one member and its record.
func PurgeMember(tx Tx, index, prefix, member string) error {
	if err := tx.Delete(prefix + member); err != nil {
		return err
	}
	return tx.IndexDelete(index, member)
}
