// The certified OpenID Connect provider `oidc-provider`, which signs with PS256 and signs in one user without a form.
// Arguments: the port, and the redirect URI of both clients. Neither client finds the groups in its ID token:
// `keycloak` has them in an access token with the claims of Keycloak's, and `userinfo` at the UserInfo endpoint.

const { generateKeyPairSync } = require("node:crypto");
const { createServer } = require("node:http");
const { default: Provider } = require("oidc-provider");

const [port, redirect] = process.argv.slice(2);
const RESOURCE = "urn:account";

const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
const provider = new Provider(`http://127.0.0.1:${port}`, {
  jwks: { keys: [{ ...key, alg: "PS256" }] },
  clients: ["keycloak", "userinfo"].map((name) => ({
    client_id: name,
    client_secret: "a secret+of:the client",
    redirect_uris: [redirect],
    id_token_signed_response_alg: "PS256",
  })),
  claims: { profile: ["preferred_username", "groups"], email: ["email"] },
  findAccount: (_, sub) => ({
    accountId: sub,
    claims: () => ({ sub, preferred_username: "tester", groups: ["dev"] }),
  }),
  extraTokenClaims: (_, token) => ({ azp: token.clientId, realm_access: { roles: ["offline_access", "ops"] } }),
  features: {
    devInteractions: { enabled: false },
    resourceIndicators: {
      defaultResource: (_, client) => (client.clientId === "keycloak" ? RESOURCE : undefined),
      useGrantedResource: () => true,
      getResourceServerInfo: () => ({
        scope: "",
        audience: "account",
        accessTokenFormat: "jwt",
        jwt: { sign: { alg: "PS256" } },
      }),
    },
  },
});
provider.on("server_error", (_, error) => console.error(error));
const serve = provider.callback();
const server = createServer(async (request, response) => {
  if (!request.url.startsWith("/interaction/")) return serve(request, response);
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId: "7", clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  const result = { login: { accountId: "7" }, consent: { grantId: await grant.save() } };
  return provider.interactionFinished(request, response, result);
});
server.listen(Number(port), "127.0.0.1", () => console.log("ready"));
