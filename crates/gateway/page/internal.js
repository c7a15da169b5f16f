// Hides Enroute's own clients, groups and filters, by the rules of crates/types/src/diagnostics.rs.

const OWN_CLIENT = new RegExp(
  "^(follows (revocations|sites)|http (gateway|trace|(observer|publisher)( .*)?)|" +
    "mqtt (\\$SYS|shared|retained messages))$",
);
const IP_ADDRESS = / (\d+(\.\d+){3}|[\da-f]*:[\da-f]*:[\da-f:.]*)( |$)/;
const OWN_FILTER =
  /^enroute\.(revocations? IS NOT NULL$|revocations_for (?!.*(IS NULL| AND ))|(not_for_maps|fleet) IS NULL AND )/;

/**
 * @returns {boolean}
 */
function hidesInternals() {
  return !byId("internals").matches(":checked");
}

/**
 * @param {{ peer_id: string, software: string, dropped: number }} client
 * @returns {boolean}
 */
function isHiddenClient({ peer_id, software, dropped }) {
  return hidesInternals() && !peer_id && !dropped && OWN_CLIENT.test(software) && !IP_ADDRESS.test(software);
}

/**
 * @param {{ name: string }} group
 * @returns {boolean}
 */
function isHiddenGroup({ name }) {
  return hidesInternals() && name === "enroute.revocations";
}

/**
 * @param {string | null} clause
 * @returns {boolean}
 */
function isHiddenFilter(clause) {
  return hidesInternals() && OWN_FILTER.test(clause ?? "");
}
