// An OpenID Connect issuer on loopback, with a new signing key at each start.
// Usage: node issuer.cjs PORT ALGORITHM
const { generateKeyPairSync } = require("node:crypto");
const { default: Provider } = require("oidc-provider");

const [port, alg] = process.argv.slice(2);
const type = { RS256: "rsa", PS256: "rsa", ES256: "ec", EdDSA: "ed25519" }[alg];
const { privateKey } = generateKeyPairSync(type, { modulusLength: 2048, namedCurve: "P-256" });

const provider = new Provider(`http://127.0.0.1:${port}`, {
  jwks: { keys: [privateKey.export({ format: "jwk" })] },
  clients: ["checkout", "no-team", "short-lived"].map((name) => ({
    client_id: name,
    client_secret: "secret",
    grant_types: ["client_credentials"],
    response_types: [],
    id_token_signed_response_alg: alg,
  })),
  extraTokenClaims: (_, token) => (token.clientId === "no-team" ? {} : { team: token.clientId }),
  ttl: { ClientCredentials: (_, token) => (token.clientId === "short-lived" ? 2 : 600) },
  features: {
    clientCredentials: { enabled: true },
    resourceIndicators: {
      getResourceServerInfo: () => ({ scope: "", accessTokenFormat: "jwt", jwt: { sign: { alg } } }),
    },
  },
});
provider.listen(port, "127.0.0.1");
