"""Creates RSA keys and verifies signatures with OpenSSL."""

import subprocess
import tempfile
from pathlib import Path


def openssl(directory: Path, command: str) -> bytes:
    return subprocess.run(["openssl", *command.split()], cwd=directory, check=True, capture_output=True).stdout


def generate(directory: Path) -> bytes:
    """Writes `key.pem`, and returns its public key in DER."""
    openssl(directory, "genrsa -out key.pem 2048")
    return openssl(directory, "rsa -in key.pem -pubout -outform DER")


def verifies(public_key: bytes, digest: str, message: str, signature: bytes) -> bool:
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "key").write_bytes(public_key)
        Path(directory, "signature").write_bytes(signature)
        command = ["openssl", "dgst", f"-{digest}", "-verify", "key", "-keyform", "DER", "-signature", "signature"]
        return subprocess.run(command, cwd=directory, input=message.encode(), capture_output=True, check=False).returncode == 0
