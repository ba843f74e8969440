"""Creates RSA keys and verifies signatures with OpenSSL."""

import tempfile
from pathlib import Path

from e2e.harness import run


def openssl(directory, command):
    return run("openssl", *command.split(), cwd=directory, text=False).stdout


def generate(directory):
    """Writes `key.pem`, and returns its public key in DER."""
    openssl(directory, "genrsa -out key.pem 2048")
    return openssl(directory, "rsa -in key.pem -pubout -outform DER")


def verifies(public_key, digest, message, signature):
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "key").write_bytes(public_key)
        Path(directory, "signature").write_bytes(signature)
        command = ["openssl", "dgst", f"-{digest}", "-verify", "key", "-keyform", "DER", "-signature", "signature"]
        return run(*command, cwd=directory, input=message.encode(), text=False, check=False).returncode == 0
