version: v2
modules:
  - path: proto
lint:
  use:
    - STANDARD
breaking:
  use:
    - FILE
    - WIRE
  # Only hosts read the stored records, so those need only the rules of WIRE.
  ignore_only:
    ENUM_NO_DELETE: [proto/state/v1]
    ENUM_VALUE_NO_DELETE: [proto/state/v1]
    ENUM_VALUE_SAME_NAME: [proto/state/v1]
    FIELD_NO_DELETE: [proto/state/v1]
    FIELD_SAME_CARDINALITY: [proto/state/v1]
    FIELD_SAME_JSON_NAME: [proto/state/v1]
    FIELD_SAME_NAME: [proto/state/v1]
    FIELD_SAME_TYPE: [proto/state/v1]
    FILE_NO_DELETE: [proto/state/v1]
    FILE_SAME_GO_PACKAGE: [proto/state/v1]
    MESSAGE_NO_DELETE: [proto/state/v1]
    ONEOF_NO_DELETE: [proto/state/v1]
