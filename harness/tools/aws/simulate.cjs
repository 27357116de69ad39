// Prints a verdict for each question of policies.py. The argument is the folder in which the simulator is installed.
const { readFileSync } = require("node:fs");
const { runSimulation } = require(require.resolve("@cloud-copilot/iam-simulate", { paths: [process.argv[2]] }));

async function main({ account, policies, questions }) {
  // The policy with which KMS creates a key: it leaves the decision to the account's IAM policies.
  const keyPolicy = {
    Version: "2012-10-17",
    Statement: [{ Effect: "Allow", Principal: { AWS: `arn:aws:iam::${account}:root` }, Action: "kms:*", Resource: "*" }],
  };
  for (const [role, action, resource, context] of questions) {
    const simulation = {
      identityPolicies: policies[role].map((policy) => ({ name: role, policy })),
      resourcePolicy: action.startsWith("kms:") ? keyPolicy : undefined,
      serviceControlPolicies: [],
      resourceControlPolicies: [],
      request: {
        principal: `arn:aws:iam::${account}:role/${role}`,
        action,
        resource: { accountId: account, resource },
        contextVariables: Object.fromEntries(context),
      },
    };
    const response = await runSimulation(simulation, {});
    console.log(response.overallResult ?? JSON.stringify(response.errors));
  }
}

main(JSON.parse(readFileSync(0, "utf8")));
