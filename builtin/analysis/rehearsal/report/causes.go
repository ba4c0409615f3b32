package report

// OnlyLinked is the Cause of the Gap with the links that the user has not asked to follow.
const OnlyLinked = "links are not followed"
