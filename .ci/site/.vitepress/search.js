// The settings of the site's search. The index has each word, and also names such as --no-fallback
// and min_requests as a whole, so that a search for one does not find every page with its parts.
// VitePress copies these functions to the browser as text, so they cannot refer to anything else.
export const miniSearch = {
  options: {
    tokenize: (text) => [...(text.match(/[\p{L}\p{N}]+/gu) ?? []), ...(text.match(/--\w[\w-]*|\b\w+_\w+/g) ?? [])],
  },
  searchOptions: {
    combineWith: "AND",
    tokenize: (query) => query.match(/--\w[\w-]*|[\p{L}\p{N}][\p{L}\p{N}_]*/gu) ?? [],
  },
};
